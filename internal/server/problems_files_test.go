package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/base/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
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
			file := configFile{http: "addr: " + porttest.Address(t), elliptics: "embedded: " + t.TempDir(), more: fmt.Sprintf(section, ca) + monitorRule}.write(t)
			r := runFile(t, file, server.WithoutGracePeriods)
			status := r.statusForRobot(t)
			status.AwaitHealthy(t)

			require.NoError(t, os.WriteFile(ca, []byte("garbage"), 0o600))
			require.False(t, hasCode(status.Status(t).Problems, "config-restart-needed"), "a restart would fail")
			status.Rehearse(t, "config-file-unusable", func(problem.Problem) { writeAuthority(t, ca, issueLink(t, nil, "new.test")) })
			status.Rehearse(t, "config-restart-needed", func(p problem.Problem) {
				require.Contains(t, p.Cause, key)
				r.end(t)()
				runFile(t, file)
			})
		})
	}
}

func TestDeletedConfigurationIsAProblem(t *testing.T) {
	t.Parallel()
	file := configFile{elliptics: "embedded: " + t.TempDir()}.write(t)
	r := runFile(t, file)
	require.NoError(t, os.Rename(file, file+".moved"))
	r.status().Rehearse(t, "config-file-unusable", func(problem.Problem) { require.NoError(t, os.Rename(file+".moved", file)) })
}

func TestExpiredClientCAIsAProblem(t *testing.T) {
	t.Parallel()
	pair, ca := filepath.Join(t.TempDir(), "tls.pem"), filepath.Join(t.TempDir(), "ca.pem")
	writeKeyPair(t, pair, 80)
	writeAuthority(t, ca, issueChanged(t, nil, "ca.test", expire))
	lines := fmt.Sprintf("addr: %s\ntls: {certificate: %q, key: %[2]q, clientcas: [%q], clientauth: verify-client-cert-if-given}", porttest.Address(t), pair, ca)
	file := configFile{http: lines, elliptics: "embedded: " + t.TempDir()}.write(t)
	r := runFile(t, file)
	statusOverTLS(r).Rehearse(t, "certificate-invalid", func(p problem.Problem) {
		require.Contains(t, p.Cause, "http.tls.clientcas")
		writeAuthority(t, ca, issueLink(t, nil, "ca.test"))
		r.end(t)()
		runFile(t, file)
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
	r := run(t, configFile{http: fmt.Sprintf("tls: {certificate: %q, key: %[1]q}", file), elliptics: "embedded: " + t.TempDir()}.load(t))
	status := statusOverTLS(r)
	roots := x509.NewCertPool()
	roots.AddCert(root.Cert)
	serve := func(chain ...*certtest.Pair) error {
		writeChain(t, file, chain...)
		require.NoError(t, r.Reload())
		conn, err := tls.Dial("tcp", r.Addr().String(), &tls.Config{RootCAs: roots, ServerName: siteName})
		if err == nil {
			_ = conn.Close()
		}
		return err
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
	file := configFile{http: fmt.Sprintf(section, porttest.Address(t), certificate, key), elliptics: "embedded: " + t.TempDir()}.write(t)
	r := runFile(t, file)
	connect := func() error {
		conn, err := tls.Dial("tcp", r.Addr().String(), &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12})
		if err == nil {
			_ = conn.Close()
		}
		return err
	}
	require.Error(t, connect())
	statusOverTLS(r).Rehearse(t, "certificate-no-cipher-suite", func(problem.Problem) {
		r.end(t)()
		editFile(t, file, "_RSA_", "_ECDSA_")
		r = runFile(t, file)
	})
	require.NoError(t, connect())
}

func TestWrongPublicHostIsAProblem(t *testing.T) {
	t.Parallel()
	address := porttest.Address(t)
	file := configFile{http: "addr: " + address + "\nhost: http://127.0.0.1:1", elliptics: "embedded: " + t.TempDir()}.write(t)
	r := runFile(t, file, afterFailures(1))
	newLocation := func() string {
		resp := anonymous(t).Expect(http.StatusAccepted, "POST", r.url+"/v2/app/blobs/uploads/", nil)
		return resp.Header.Get("Location")
	}
	r.status().RequireHealthy(t)
	require.Contains(t, newLocation(), "127.0.0.1:1/")
	r.status().Rehearse(t, "config-host-unreachable", func(problem.Problem) {
		r.end(t)()
		editFile(t, file, "http://127.0.0.1:1\n", "http://"+address+"\n")
		r = runFile(t, file, afterFailures(1))
	})
	newLocation()
	r.status().RequireHealthy(t) // An abandoned upload is the client's business.
}
