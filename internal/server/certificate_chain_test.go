package server_test

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// chainLink is a certificate with its key.
type chainLink struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// issueLink returns a certificate that parent has signed, or a root if parent is nil.
func issueLink(t *testing.T, parent *chainLink, name string, issuerURLs ...string) *chainLink {
	t.Helper()
	return issueChanged(t, parent, name, func(c *x509.Certificate) { c.IssuingCertificateURL = issuerURLs })
}

// issueChanged is like issueLink, but calls change before the certificate is signed.
func issueChanged(t *testing.T, parent *chainLink, name string, change func(*x509.Certificate)) *chainLink {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	link := &chainLink{key: key, cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, IsCA: name != siteName, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 0, 90),
	}}
	change(link.cert)
	parent = cmp.Or(parent, link)
	der, err := x509.CreateCertificate(rand.Reader, link.cert, parent.cert, key.Public(), parent.key)
	require.NoError(t, err)
	link.cert, err = x509.ParseCertificate(der)
	require.NoError(t, err)
	return link
}

// writeChain writes one file with a chain and the key of its leaf.
func writeChain(t *testing.T, file string, chain ...*chainLink) {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(chain[0].key)
	require.NoError(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	for _, link := range chain {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: link.cert.Raw})...)
	}
	require.NoError(t, atomicfile.Write(file, text, 0o600))
}

func TestMissingIntermediateIsAProblem(t *testing.T) {
	t.Parallel()
	const code = "certificate-chain-incomplete"
	root := issueLink(t, nil, "root.test")
	intermediate := issueLink(t, root, "intermediate.test")
	direct, leaf := issueLink(t, root, siteName), issueLink(t, intermediate, siteName)
	file := filepath.Join(t.TempDir(), "tls.pem")
	writeChain(t, file, direct, root)
	config := configFile{http: fmt.Sprintf("tls: {certificate: %q, key: %[1]q}", file), elliptics: "embedded: " + t.TempDir()}.write(t)
	r := runFile(t, config)
	status := statusOverTLS(r)

	// serve loads a chain, and returns how the status reports it.
	serve := func(chain ...*chainLink) problem.Severity {
		writeChain(t, file, chain...)
		require.NoError(t, r.Reload())
		now := status.Status(t)
		for _, p := range slices.Concat(now.Problems, now.Notices) {
			if p.Code == code {
				return p.Severity
			}
		}
		return ""
	}
	roots := x509.NewCertPool()
	roots.AddCert(root.cert)
	connect := func() error {
		conn, err := tls.Dial("tcp", r.Addr().String(), &tls.Config{RootCAs: roots, ServerName: siteName})
		if err == nil {
			_ = conn.Close()
		}
		return err
	}

	require.Empty(t, serve(direct), "a root may be left out")
	require.NoError(t, connect())
	require.Equal(t, problem.Notice, serve(issueLink(t, intermediate, siteName, "http://127.0.0.1:1/ca")))
	require.Empty(t, serve(leaf, intermediate))
	require.Equal(t, problem.Notice, serve(direct), "the former intermediate has not signed it")
	require.Empty(t, serve(issueLink(t, nil, siteName)))

	require.Equal(t, problem.Warning, serve(leaf))
	r.end(t)()
	r = runFile(t, config)
	status = statusOverTLS(r)
	require.Error(t, connect())
	status.Rehearse(t, "certificate-chain-incomplete", func(problem.Problem) { serve(leaf, intermediate) })
	require.NoError(t, connect())
}
