// Package certtest issues X.509 certificates for tests.
package certtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A Pair is a certificate with its private key.
type Pair struct {
	Cert    *x509.Certificate
	Key     *ecdsa.PrivateKey
	CertPEM []byte
	KeyPEM  []byte
}

// Issue returns a certificate for a new key, which is self-signed if parent is nil. By default, it
// expires in 60 days, and its lifetime is 90 days.
func Issue(t testing.TB, parent *Pair, template x509.Certificate) *Pair {
	t.Helper()
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Now().AddDate(0, 0, 60)
	}
	if template.NotBefore.IsZero() {
		template.NotBefore = template.NotAfter.AddDate(0, 0, -90)
	}
	if template.IsCA {
		template.BasicConstraintsValid = true
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	if parent == nil {
		parent = &Pair{Cert: &template, Key: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, parent.Cert, key.Public(), parent.Key)
	require.NoError(t, err)
	cert, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	return &Pair{
		Cert:    cert,
		Key:     key,
		CertPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		KeyPEM:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
	}
}

// TLS returns the pair for use in a [tls.Config].
func (p *Pair) TLS() tls.Certificate {
	return tls.Certificate{Certificate: [][]byte{p.Cert.Raw}, PrivateKey: p.Key, Leaf: p.Cert}
}

// Write saves the pair as cert.pem and key.pem in dir, and returns the paths.
func (p *Pair) Write(t testing.TB, dir string) (certFile, keyFile string) {
	t.Helper()
	certFile = filepath.Join(dir, "cert.pem")
	keyFile = filepath.Join(dir, "key.pem")
	require.NoError(t, os.WriteFile(certFile, p.CertPEM, 0o600))
	require.NoError(t, os.WriteFile(keyFile, p.KeyPEM, 0o600))
	return certFile, keyFile
}
