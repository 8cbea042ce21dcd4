package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

func writeAuthority(t *testing.T, file string, ca *certtest.Pair) {
	t.Helper()
	require.NoError(t, atomicfile.Write(file, ca.CertPEM, 0o600))
}

func expire(c *x509.Certificate) {
	c.NotBefore = time.Now().AddDate(0, 0, -90)
	c.NotAfter = time.Now().AddDate(0, 0, -1)
}

func TestChangedFileOfTheStartIsAProblem(t *testing.T) {
	t.Parallel()
	for key, section := range map[string]string{
		"auth.token.rootcertbundle": "auth: {token: {realm: 'http://127.0.0.1:1/token', service: s, issuer: i, rootcertbundle: %q}}\n",
		"auth.oidc[0].ca":           "auth: {oidc: [{name: ci, issuer: 'https://127.0.0.1:1', audience: a, claims: {sub: job}, ca: %q}]}\n",
	} {
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			ca := filepath.Join(t.TempDir(), "ca.pem")
			writeAuthority(t, ca, issueLink(t, nil, "old.test"))
			r := configFile{http: fixedPort(t), more: fmt.Sprintf(section, ca) + monitorRule}.start(t, server.WithoutGracePeriods)
			status := r.statusForRobot(t)
			status.AwaitHealthy(t)

			filetest.Write(t, ca, "garbage")
			require.False(t, hasCode(status.Status(t).Problems, "config-restart-needed"), "a restart would fail")
			status.Rehearse(t, "config-file-unusable", func(problem.Problem) { writeAuthority(t, ca, issueLink(t, nil, "new.test")) })
			status.Rehearse(t, "config-restart-needed", func(p problem.Problem) {
				require.Contains(t, p.Cause, key)
				r.restart()
			})
		})
	}
}

func TestDeletedConfigurationIsAProblem(t *testing.T) {
	t.Parallel()
	r := configFile{}.start(t)
	require.NoError(t, os.Rename(r.file, r.file+".moved"))
	r.status().Rehearse(t, "config-file-unusable", func(problem.Problem) { require.NoError(t, os.Rename(r.file+".moved", r.file)) })
}

func TestExpiredClientCAIsAProblem(t *testing.T) {
	t.Parallel()
	pair, ca := filepath.Join(t.TempDir(), "tls.pem"), filepath.Join(t.TempDir(), "ca.pem")
	writeKeyPair(t, pair, 80)
	writeAuthority(t, ca, issueChanged(t, nil, "ca.test", expire))
	lines := fmt.Sprintf("addr: %s\ntls: {certificate: %q, key: %[2]q, clientcas: [%q], clientauth: verify-client-cert-if-given}", porttest.Address(t), pair, ca)
	r := configFile{http: lines}.start(t)
	statusOverTLS(r).Rehearse(t, "certificate-invalid", func(p problem.Problem) {
		require.Contains(t, p.Cause, "http.tls.clientcas")
		writeAuthority(t, ca, issueLink(t, nil, "ca.test"))
		r.restart()
	})
}

// The status reports a renewal if and only if a client that trusts the root refuses it.
func TestStatusAgreesWithTLSClients(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	root := issueLink(t, nil, "root.test")
	intermediate, expired := issueLink(t, root, "intermediate.test"), issueChanged(t, root, "expired.test", expire)
	good := []*certtest.Pair{issueLink(t, intermediate, siteName), intermediate}
	file := filepath.Join(t.TempDir(), "tls.pem")
	writeChain(t, file, good...)
	r := configFile{http: fmt.Sprintf("tls: {certificate: %q, key: %[1]q}", file)}.start(t)
	status := statusOverTLS(r)
	serve := func(chain ...*certtest.Pair) error {
		writeChain(t, file, chain...)
		require.NoError(t, r.Reload())
		return r.handshake(trusting(root))
	}
	changed := func(change func(*x509.Certificate)) *certtest.Pair {
		return issueChanged(t, intermediate, siteName, change)
	}
	for name, chain := range map[string][]*certtest.Pair{
		"with the root":             {good[0], intermediate, root},
		"with an unused expired CA": {good[0], expired, intermediate},
		"from the root":             {issueLink(t, root, siteName)},
		"for a wildcard":            {changed(func(c *x509.Certificate) { c.DNSNames = []string{"*.example.test"} }), intermediate},
		"for another name":          {changed(func(c *x509.Certificate) { c.DNSNames = []string{"other.test"} }), intermediate},
		"for clients":               {changed(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }), intermediate},
		"from an expired CA":        {issueLink(t, expired, siteName), expired},
		"with another intermediate": {good[0], issueLink(t, root, "other.test")},
		"with only the root":        {good[0], root},
	} {
		require.Equal(t, serve(chain...) == nil, status.ClaimsHealth(t), "a certificate %s", name)
		require.NoError(t, serve(good...))
		status.RequireHealthy(t)
	}
	require.Error(t, serve(issueLink(t, nil, siteName)))
	status.Rehearse(t, "certificate-untrusted", func(problem.Problem) { require.NoError(t, serve(good...)) })
}

func TestCertificateWithoutACipherSuiteIsAProblem(t *testing.T) {
	t.Parallel()
	_, certificate, key := newCertificate(t, t.TempDir(), siteName)
	const section = "addr: %s\ntls: {certificate: %q, key: %q, ciphersuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}"
	r := configFile{http: fmt.Sprintf(section, porttest.Address(t), certificate, key)}.start(t)
	client := &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}
	require.Error(t, r.handshake(client))
	statusOverTLS(r).Rehearse(t, "certificate-no-cipher-suite", func(problem.Problem) { r.restartWith("_RSA_", "_ECDSA_") })
	require.NoError(t, r.handshake(client))
}

func TestWrongPublicHostIsAProblem(t *testing.T) {
	t.Parallel()
	address := porttest.Address(t)
	r := configFile{http: "addr: " + address + "\nhost: http://127.0.0.1:1"}.start(t, afterFailures(1))
	r.status().RequireHealthy(t)
	require.Contains(t, startUpload(t, r.url), "127.0.0.1:1/")
	r.status().Rehearse(t, "config-host-unreachable", func(problem.Problem) {
		r.restartWith("http://127.0.0.1:1\n", "http://"+address+"\n")
	})
	startUpload(t, r.url)
	r.status().RequireHealthy(t) // An abandoned upload is the client's business.
}
