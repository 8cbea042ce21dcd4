package main

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestRenewCertificate(t *testing.T) {
	const host = "registry.example.test"
	settings, _ := clitest.Initialize(t, host, "--tls", "self-signed")
	files := settings.Config.HTTP.TLS
	// install returns the trust store of a client that has a copy of the current certificate.
	install := func() *x509.CertPool {
		roots := x509.NewCertPool()
		require.NoError(t, credentials.AddCertificates(roots, files.Certificate))
		return roots
	}
	renew := func(flags ...string) clitest.Result {
		return clitest.Run(t, append([]string{"renew-certificate", "--config", settings.File}, flags...)...)
	}
	served := func() *x509.Certificate {
		pair, err := credentials.LoadKeyPair(files.Certificate, files.Key)
		require.NoError(t, err)
		return pair.Leaf
	}
	requireRenewal := func(client *x509.CertPool) {
		before := served()
		renew().Expect(t, 0)
		require.NotEqual(t, before.SerialNumber, served().SerialNumber)
		_, err := served().Verify(x509.VerifyOptions{DNSName: host, Roots: client})
		require.NoError(t, err)
	}
	requireRefusal := func(want string, flags ...string) {
		before := clitest.ContentsOf(t, filepath.Dir(settings.File))
		renew(flags...).ExpectError(t, cli.StatusProblems, want)
		require.Equal(t, before, clitest.ContentsOf(t, filepath.Dir(settings.File)))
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
	require.NoError(t, os.Remove(files.Certificate+".ca-key"))
	requireRefusal("add --new-ca")
	require.Contains(t, renew("--new-ca").Out, "install it on every client")
	requireRenewal(install())
}

func TestRenamedRegistryGetsACertificate(t *testing.T) {
	const oldName = "old.example.test"
	for _, newName := range []string{"new.example.test", "192.0.2.7"} {
		settings, _ := clitest.Initialize(t, oldName, "--tls", "self-signed")
		servertest.Edit(t, settings.File, `host: "https://`+oldName, `host: "https://`+newName)
		r := clitest.Run(t, "renew-certificate", "--config", settings.File).Expect(t, 0)
		require.Contains(t, r.ErrOut, "to add that name, use --new-ca")
		clitest.Run(t, "renew-certificate", "--config", settings.File, "--new-ca").Expect(t, 0)

		files := settings.Config.HTTP.TLS
		roots := x509.NewCertPool()
		require.NoError(t, credentials.AddCertificates(roots, files.Certificate))
		require.Empty(t, clitest.Run(t, "renew-certificate", "--config", settings.File).Expect(t, 0).ErrOut)
		pair, err := credentials.LoadKeyPair(files.Certificate, files.Key)
		require.NoError(t, err)
		for _, name := range []string{oldName, newName} {
			_, err = pair.Leaf.Verify(x509.VerifyOptions{DNSName: name, Roots: roots})
			require.NoError(t, err)
		}
	}
}
