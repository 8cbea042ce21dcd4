package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
)

// issueLink returns a certificate that parent has signed, or a root if parent is nil.
func issueLink(t *testing.T, parent *certtest.Pair, name string, issuerURLs ...string) *certtest.Pair {
	t.Helper()
	return issueChanged(t, parent, name, func(c *x509.Certificate) { c.IssuingCertificateURL = issuerURLs })
}

// issueChanged is like issueLink, but calls change before the certificate is signed.
func issueChanged(t *testing.T, parent *certtest.Pair, name string, change func(*x509.Certificate)) *certtest.Pair {
	t.Helper()
	template := x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, IsCA: name != siteName, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 0, 90),
	}
	change(&template)
	return certtest.Issue(t, parent, template)
}

// writeChain writes one file with a chain and the key of its leaf.
func writeChain(t *testing.T, file string, chain ...*certtest.Pair) {
	t.Helper()
	text := slices.Clone(chain[0].KeyPEM)
	for _, link := range chain {
		text = append(text, link.CertPEM...)
	}
	require.NoError(t, atomicfile.Write(file, text, 0o600))
}

// handshake opens a TLS connection to the registry, and closes it.
func (r *running) handshake(client *tls.Config) error {
	conn, err := tls.Dial("tcp", r.Addr().String(), client)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// trusting returns the configuration of a client of siteName that trusts only root.
func trusting(root *certtest.Pair) *tls.Config {
	roots := x509.NewCertPool()
	roots.AddCert(root.Cert)
	return &tls.Config{RootCAs: roots, ServerName: siteName}
}

func TestMissingIntermediateIsAProblem(t *testing.T) {
	t.Parallel()
	const code = "certificate-chain-incomplete"
	root := issueLink(t, nil, "root.test")
	intermediate := issueLink(t, root, "intermediate.test")
	direct, leaf := issueLink(t, root, siteName), issueLink(t, intermediate, siteName)
	file := filepath.Join(t.TempDir(), "tls.pem")
	writeChain(t, file, direct, root)
	r := configFile{http: fmt.Sprintf("tls: {certificate: %q, key: %[1]q}", file)}.start(t)
	status := statusOverTLS(r)

	// serve loads a chain, and returns how the status reports it.
	serve := func(chain ...*certtest.Pair) problem.Severity {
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
	connect := func() error { return r.handshake(trusting(root)) }

	require.Empty(t, serve(direct), "a root may be left out")
	require.NoError(t, connect())
	require.Equal(t, problem.Notice, serve(issueLink(t, intermediate, siteName, "http://127.0.0.1:1/ca")))
	require.Empty(t, serve(leaf, intermediate))
	require.Equal(t, problem.Notice, serve(direct), "the former intermediate has not signed it")
	require.Empty(t, serve(issueLink(t, nil, siteName)))

	require.Equal(t, problem.Warning, serve(leaf))
	r.restart()
	status = statusOverTLS(r)
	require.Error(t, connect())
	status.Rehearse(t, "certificate-chain-incomplete", func(problem.Problem) { serve(leaf, intermediate) })
	require.NoError(t, connect())
}
