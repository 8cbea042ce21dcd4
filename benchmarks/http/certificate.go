package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"
)

// certificate is a self-signed TLS certificate for 127.0.0.1.
type certificate struct {
	file, keyFile string
	roots         *x509.CertPool
}

// newCertificate creates a certificate and writes its files to dir.
func newCertificate(dir string) (*certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "benchmark"}, DNSNames: []string{registryName}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	c := &certificate{file: filepath.Join(dir, "cert.pem"), keyFile: filepath.Join(dir, "key.pem"), roots: x509.NewCertPool()}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	c.roots.AppendCertsFromPEM(text)
	return c, errors.Join(os.WriteFile(c.file, text, 0o600),
		os.WriteFile(c.keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600))
}

// registryName is a host name in the certificate. Clients ask for it in TLS, but never resolve it.
const registryName = "registry.test"

// clientConfig returns a TLS configuration that trusts c, or nil if c is nil.
func (c *certificate) clientConfig() *tls.Config {
	if c == nil {
		return nil
	}
	return &tls.Config{RootCAs: c.roots}
}

// trustEnv returns the environment variables that make a Go program trust c, which may be nil.
func (c *certificate) trustEnv() []string {
	if c == nil {
		return nil
	}
	return []string{"SSL_CERT_FILE=" + c.file}
}
