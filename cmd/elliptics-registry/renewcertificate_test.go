package main

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
)

func TestRenewCertificate(t *testing.T) {
	const host = "registry.example.test"
	settings, _ := initialize(t, host, "--tls", "self-signed")
	files := settings.Config.HTTP.TLS
	// install returns the trust store of a client that has a copy of the current certificate.
	install := func() *x509.CertPool {
		roots := x509.NewCertPool()
		require.NoError(t, credentials.AddCertificates(roots, files.Certificate))
		return roots
	}
	renew := func(flags ...string) result {
		return runCommand(t, append([]string{"renew-certificate", "--config", settings.File}, flags...)...)
	}
	served := func() *x509.Certificate {
		pair, err := credentials.LoadKeyPair(files.Certificate, files.Key)
		require.NoError(t, err)
		return pair.Leaf
	}
	requireRenewal := func(client *x509.CertPool) {
		before := served()
		renew().expect(t, 0)
		require.NotEqual(t, before.SerialNumber, served().SerialNumber)
		_, err := served().Verify(x509.VerifyOptions{DNSName: host, Roots: client})
		require.NoError(t, err)
	}
	requireRefusal := func(want string, flags ...string) {
		before := contentsOf(t, filepath.Dir(settings.File))
		renew(flags...).expectError(t, cli.StatusProblems, want)
		require.Equal(t, before, contentsOf(t, filepath.Dir(settings.File)))
	}
	requireRenewal(install())

	// Earlier versions wrote a certificate without a CA.
	cert, key, err := certs.SelfSigned(host)
	require.NoError(t, err)
	filetest.Write(t, files.Key, key)
	filetest.Write(t, files.Certificate, append(key, cert...))
	requireRefusal("also holds the private key", "--new-ca")
	filetest.Write(t, files.Certificate, cert)
	requireRefusal("does not belong to the certificate")
	require.NoError(t, os.Remove(files.Certificate+caKeySuffix))
	requireRefusal("add --new-ca")
	require.Contains(t, renew("--new-ca").out, "install it on every client")
	requireRenewal(install())
}
