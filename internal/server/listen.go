package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/distribution/distribution/v3/registry/listener"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
)

// protocols returns the HTTP versions to serve.
func protocols(c *config.Config) *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetHTTP2(!c.HTTP.HTTP2.Disabled)
	p.SetUnencryptedHTTP2(c.HTTP.H2C.Enabled)
	return p
}

// applicationProtocols returns the protocols for the TLS handshake (ALPN), in order of preference.
// HTTP/1.1 comes first, because its pushes need less memory and are faster over links with high
// latency. The reason is that each layer gets its own TCP connection, whereas with HTTP/2 all
// layers share one flow-control window. A client that offers only HTTP/2 still gets HTTP/2.
func applicationProtocols(c *config.Config) []string {
	if c.HTTP.HTTP2.Disabled {
		return []string{"http/1.1"}
	}
	return []string{"http/1.1", "h2"}
}

// listen listens on http.addr, with TLS unless t is nil. If the service manager has passed a
// socket, that socket is used instead of http.addr.
func listen(c *config.Config, t *serverTLS) (net.Listener, error) {
	ln, err := systemd.Listener()
	if err != nil {
		return nil, err
	}
	if ln == nil {
		ln, err = listener.NewListener(c.HTTP.Net, c.HTTP.Addr)
	}
	if err != nil {
		return nil, listenError("http.addr", c.HTTP.Addr, err, "choose another address with --listen or http.addr")
	}
	if t != nil {
		ln = tls.NewListener(ln, t.config)
	}
	return ln, nil
}

// listenError returns the error for a failure to listen on an address. The message names the
// configuration key that holds the address, and suggests a remedy.
func listenError(key, address string, err error, remedy string) error {
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Net == "tcp" && errors.Is(err, fs.ErrPermission) {
		remedy = `for a port below 1024, run as root or use "setcap cap_net_bind_service=+ep PROGRAM", or ` + remedy
	}
	return fmt.Errorf("%s: cannot listen on %s: %w; %s", key, address, err, remedy)
}

// serverTLS is the TLS configuration and the source of its certificates.
type serverTLS struct {
	config *tls.Config
	files  *certs.Files   // the certificate from files; nil with http.tls.letsencrypt
	acme   *certs.Manager // obtains certificates through ACME; nil if they come from files
}

// newServerTLS loads the files in the http.tls section. It returns nil if TLS is not configured.
func newServerTLS(c *config.Config, log *slog.Logger) (_ *serverTLS, err error) {
	t := c.HTTP.TLS
	if t.Certificate == "" && t.LetsEncrypt.CacheFile == "" {
		return nil, nil
	}
	conf := &tls.Config{MinVersion: config.TLSVersions[t.MinimumTLS], NextProtos: applicationProtocols(c), GetConfigForClient: awaitHandshake}
	for _, name := range t.CipherSuites {
		if id, ok := config.CipherSuite(name); ok {
			conf.CipherSuites = append(conf.CipherSuites, id)
		}
	}
	s := &serverTLS{config: conf}
	if le := t.LetsEncrypt; le.CacheFile != "" {
		s.acme, err = certs.New(certs.Options{Hosts: le.Hosts, Cache: le.CacheFile, Email: le.Email, DirectoryURL: le.DirectoryURL}, log)
		if err != nil {
			return nil, err
		}
		conf.GetCertificate = s.acme.GetCertificate
		conf.NextProtos = append(conf.NextProtos, certs.Protocol)
	} else {
		s.files, err = certs.LoadFiles(t.Certificate, t.Key, log)
		if err != nil {
			return nil, err
		}
		conf.GetCertificate = s.files.GetCertificate
	}
	if len(t.ClientCAs) == 0 {
		return s, nil
	}
	conf.ClientCAs = x509.NewCertPool()
	for _, file := range t.ClientCAs {
		if err := credentials.AddCertificates(conf.ClientCAs, file); err != nil {
			return nil, fmt.Errorf("http.tls.clientcas: %w", err)
		}
	}
	conf.ClientAuth = config.ClientAuth[t.ClientAuth]
	return s, nil
}

// awaitHandshake delays the expensive part of a TLS handshake until its turn, so that a burst of
// new connections does not delay the requests on existing ones. It leaves the configuration as it
// is.
func awaitHandshake(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	bulk.AwaitHandshake(hello.Context(), hello.ServerName)
	// The deadline is for clients that stall, so the wait must not count against it.
	return nil, hello.Conn.SetDeadline(time.Now().Add(headerTimeout))
}

// reload reads the certificate files again. With ACME, it instead retries the certificate orders
// that have failed.
func (s *serverTLS) reload() error {
	if s.acme != nil {
		s.acme.Retry()
		return nil
	}
	return s.files.Reload()
}
