package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// TLS is the TLS configuration and the source of its certificates.
type TLS struct {
	Config *tls.Config
	Files  *Files   // the certificate from files; nil with http.tls.letsencrypt
	ACME   *Manager // obtains certificates through ACME; nil if they come from files
}

// LoadTLS loads the files in the http.tls section. It returns nil if TLS is not configured.
// The result extends base, which holds the protocols and the hooks of the listener.
func LoadTLS(c *config.Config, base *tls.Config, log *slog.Logger) (_ *TLS, err error) {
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
	s := &TLS{Config: conf}
	if le := t.LetsEncrypt; le.CacheFile != "" {
		s.ACME, err = New(Options{Hosts: le.Hosts, Cache: le.CacheFile, Email: le.Email, DirectoryURL: le.DirectoryURL}, log)
		if err != nil {
			return nil, err
		}
		conf.GetCertificate = s.ACME.GetCertificate
		conf.NextProtos = append(conf.NextProtos, Protocol)
	} else {
		s.Files, err = LoadFiles(t.Certificate, t.Key, log)
		if err != nil {
			return nil, err
		}
		conf.GetCertificate = s.Files.GetCertificate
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

// Reload reads the certificate files again. With ACME, it instead retries the certificate orders
// that have failed.
func (s *TLS) Reload() error {
	if s.ACME != nil {
		s.ACME.Retry()
		return nil
	}
	return s.Files.Reload()
}
