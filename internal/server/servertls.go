package server

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
)

// serverTLS is the TLS configuration and the source of its certificates.
type serverTLS struct {
	config *tls.Config
	files  *certs.Files   // the certificate from files; nil with http.tls.letsencrypt
	acme   *certs.Manager // obtains certificates through ACME; nil if they come from files
}

// newServerTLS loads the files in the http.tls section. It returns nil if TLS is not configured.
// The result extends base, which holds the protocols and the hooks of the listener.
func newServerTLS(c *config.Config, base *tls.Config, log *slog.Logger) (_ *serverTLS, err error) {
	t := c.HTTP.TLS
	if t.Certificate == "" && t.LetsEncrypt.CacheFile == "" {
		return nil, nil
	}
	conf := base.Clone()
	conf.MinVersion = config.TLSVersions[t.MinimumTLS]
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

// reload reads the certificate files again. With ACME, it instead retries the certificate orders
// that have failed.
func (s *serverTLS) reload() error {
	if s.acme != nil {
		s.acme.Retry()
		return nil
	}
	return s.files.Reload()
}
