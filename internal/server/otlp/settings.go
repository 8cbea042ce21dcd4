package otlp

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.opentelemetry.io/otel"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

const (
	general   = "OTEL_EXPORTER_OTLP_"        // prefix of the variables for all kinds of telemetry
	forTraces = "OTEL_EXPORTER_OTLP_TRACES_" // prefix of the variables for traces, which take precedence
)

// settings holds the exporter configuration from the environment.
type settings struct {
	grpc    bool
	url     url.URL
	tls     *tls.Config // nil selects Go's default TLS configuration
	headers map[string]string
	gzip    bool
	timeout time.Duration // the timeout for each attempt to send spans; 0 means no timeout
}

// readSettings reads the exporter's settings from the environment variables. As in the official
// exporters, most invalid values are reported and then ignored. readSettings fails only for an
// unknown protocol, or if certificates are configured for an OTLP/HTTP endpoint without TLS.
func readSettings() (settings, error) {
	s := settings{url: url.URL{Scheme: "https", Host: "localhost:4318", Path: "/v1/traces"}, timeout: 10 * time.Second}
	for _, name := range []string{forTraces + "PROTOCOL", general + "PROTOCOL"} {
		protocol := os.Getenv(name)
		if protocol == "" {
			continue
		}
		if protocol != "grpc" && protocol != "http/protobuf" {
			return s, fmt.Errorf("%s: bad value %q; expected http/protobuf or grpc", name, protocol)
		}
		s.grpc = protocol == "grpc"
		break
	}
	if s.grpc {
		s.url.Host = "localhost:4317"
	}
	lookup("INSECURE", func(_, v string) error {
		s.url.Scheme = "https"
		if strings.EqualFold(v, "true") {
			s.url.Scheme = "http"
		}
		return nil
	})
	// The endpoint's URL scheme overrides OTEL_EXPORTER_OTLP_INSECURE.
	lookup("ENDPOINT", s.setEndpoint)
	lookup("CERTIFICATE", s.setCertificate)
	lookup("CLIENT_CERTIFICATE", s.setClientCertificate)
	lookup("HEADERS", s.setHeaders)
	lookup("COMPRESSION", func(_, v string) error {
		s.gzip = v == "gzip"
		return nil
	})
	lookup("TIMEOUT", func(_, v string) error {
		ms, err := strconv.Atoi(v)
		if err != nil {
			return errors.New("expected milliseconds")
		}
		s.timeout = time.Duration(ms) * time.Millisecond
		return nil
	})
	switch {
	case s.tls == nil:
	case s.grpc:
		s.url.Scheme = "https"
	case s.url.Scheme == "http":
		return s, errors.New(general + "CERTIFICATE and " + general + "CLIENT_CERTIFICATE need an endpoint with https")
	}
	if s.grpc {
		s.url.Path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
		if s.url.Port() == "" {
			s.url.Host = net.JoinHostPort(s.url.Hostname(), "443") // gRPC's default port, even without TLS
		}
	}
	return s, nil
}

// lookup calls set with the value of the environment variable OTEL_EXPORTER_OTLP_TRACES_<name>. If
// that variable is unset or set rejects its value, lookup tries OTEL_EXPORTER_OTLP_<name>, which
// applies to all kinds of telemetry.
func lookup(name string, set func(prefix, value string) error) {
	for _, prefix := range []string{forTraces, general} {
		v := strings.TrimSpace(os.Getenv(prefix + name))
		if v == "" {
			continue
		}
		err := set(prefix, v)
		if err == nil {
			return
		}
		otel.Handle(fmt.Errorf("ignored %s%s: %w", prefix, name, err))
	}
}

func (s *settings) setEndpoint(prefix, v string) error {
	u, err := url.Parse(v)
	if err != nil || u.Host == "" {
		return errors.New("expected a URL such as http://localhost:4318") // Do not quote v, which may hold a password.
	}
	s.url.Scheme = "https"
	if strings.EqualFold(u.Scheme, "http") {
		s.url.Scheme = "http"
	}
	s.url.Host = u.Host
	s.url.Path = path.Join("/", u.Path, "v1/traces")
	if prefix == forTraces {
		s.url.Path = "/" + strings.TrimPrefix(u.Path, "/")
	}
	return nil
}

func (s *settings) tlsConfig() *tls.Config {
	if s.tls == nil {
		s.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	return s.tls
}

func (s *settings) setCertificate(_, file string) error {
	certs, err := credentials.ReadCertificates(file)
	if err != nil {
		return err
	}
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	s.tlsConfig().RootCAs = pool
	return nil
}

func (s *settings) setClientCertificate(prefix, file string) error {
	key := strings.TrimSpace(os.Getenv(prefix + "CLIENT_KEY"))
	if key == "" {
		return errors.New(prefix + "CLIENT_KEY is not set")
	}
	pair, err := credentials.LoadKeyPair(file, key)
	if err != nil {
		return err
	}
	s.tlsConfig().Certificates = []tls.Certificate{pair}
	return nil
}

var headerName = regexp.MustCompile("^[-!#$%&'*+.^_`|~0-9A-Za-z]+$")

// setHeaders parses a list of the form name=value,name=value with percent-encoded values. Errors
// omit the values, which are often secret.
func (s *settings) setHeaders(prefix, v string) error {
	s.headers = map[string]string{}
	for i, pair := range strings.Split(v, ",") {
		name, value, found := strings.Cut(pair, "=")
		name = strings.TrimSpace(name)
		value, err := url.PathUnescape(value)
		if !found || err != nil || !headerName.MatchString(name) || strings.ContainsFunc(value, unicode.IsControl) {
			otel.Handle(fmt.Errorf("ignored header %d of %sHEADERS: expected name=value, percent-encoded", i+1, prefix))
			continue
		}
		s.headers[name] = strings.TrimSpace(value)
	}
	return nil
}
