package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fileversion"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// Files is a TLS certificate that is reloaded when its files change. It is safe for concurrent use.
type Files struct {
	file, key string
	log       *slog.Logger

	mu      sync.Mutex
	current *tls.Certificate
	// seen holds the versions of the last load, even of a failed one, so that it warns only once.
	seen    versions
	checked time.Time
	failure error // why the changed files cannot be loaded, or nil
	// intermediates are those of the last loaded certificate that had any.
	intermediates []*x509.Certificate
	// trusted is the last loaded certificate that clients probably trust, and named is the last one
	// that has kept a name of its predecessor. A later certificate is compared with both.
	trusted *tls.Certificate
	named   *x509.Certificate
	synced  *tls.Certificate // the certificate at the last success of SyncIntermediates
}

// certificateCheckInterval is the minimum time between two checks of the certificate and key files
// for changes.
const certificateCheckInterval = time.Second

// LoadFiles loads a certificate and its key from PEM files.
func LoadFiles(file, key string, log *slog.Logger) (*Files, error) {
	c := &Files{file: file, key: key, log: log}
	if err := c.Reload(); err != nil {
		return nil, err
	}
	return c, nil
}

// GetCertificate implements tls.Config.GetCertificate.
func (c *Files) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refresh()
	return c.current, nil
}

// refresh reloads the certificate and key files if they have changed. The caller must hold c.mu.
func (c *Files) refresh() {
	if time.Since(c.checked) < certificateCheckInterval {
		return
	}
	c.checked = time.Now()
	now := c.versions()
	hasChanged := !now.certificate.Equal(c.seen.certificate) || !now.key.Equal(c.seen.key)
	if !hasChanged && c.failure == nil {
		return
	}
	c.failure = c.load(now) // A repair, such as chown of a directory, may not change the files.
	if c.failure != nil && hasChanged {
		c.log.Warn("cannot load the changed certificate; still using the old one", "error", c.failure)
		c.seen = now
	}
}

// Reload loads the certificate and key files. If that fails, the previous certificate stays in use.
func (c *Files) Reload() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.load(c.versions())
}

func (c *Files) load(now versions) error {
	cert, err := credentials.LoadKeyPair(c.file, c.key)
	if err != nil {
		return fmt.Errorf("http.tls.certificate, http.tls.key: %w", err)
	}
	switch {
	case time.Now().After(cert.Leaf.NotAfter):
		c.log.Warn(fmt.Sprintf("http.tls.certificate: %s expired at %s: clients will refuse it", c.file, cert.Leaf.NotAfter.Format(time.RFC3339)))
	case time.Now().Before(cert.Leaf.NotBefore):
		c.log.Warn(fmt.Sprintf("http.tls.certificate: %s is not valid before %s: clients will refuse it", c.file, cert.Leaf.NotBefore.Format(time.RFC3339)))
	}
	if list := intermediatesOf(&cert); len(list) > 0 {
		c.intermediates = list
	}
	if c.trusted == nil || isTrustedLike(&cert, c.trusted) {
		c.trusted = &cert
	}
	if c.named == nil || sharesName(cert.Leaf, c.named) {
		c.named = cert.Leaf
	}
	c.current = &cert
	c.seen = now
	return nil
}

type versions struct{ certificate, key fileversion.Version }

// versions leaves it to the load to report a missing file.
func (c *Files) versions() (v versions) {
	v.certificate, _ = fileversion.Of(c.file)
	v.key, _ = fileversion.Of(c.key)
	return v
}

// intermediatesOf returns the certificates of a chain, except for its leaf and its root.
func intermediatesOf(chain *tls.Certificate) (list []*x509.Certificate) {
	for _, der := range chain.Certificate[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil && !isSelfIssued(cert) {
			list = append(list, cert)
		}
	}
	return list
}

func isSelfIssued(cert *x509.Certificate) bool { return bytes.Equal(cert.RawIssuer, cert.RawSubject) }
