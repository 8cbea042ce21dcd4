package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
)

// writeKeyPair writes one file with a key and a certificate that lasts for 90 days, of which the
// given number are left.
func writeKeyPair(t *testing.T, file string, daysLeft int) {
	t.Helper()
	writeChain(t, file, certtest.Issue(t, nil, x509.Certificate{DNSNames: []string{"registry.example.test"}, NotAfter: time.Now().AddDate(0, 0, daysLeft)}))
}

func statusOverTLS(r *running) problemtest.Registry {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	return problemtest.Registry{URL: "https://" + r.Addr().String(), Client: &http.Client{Transport: transport}}
}

func TestProblemsOfCertificateFiles(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "tls.pem")
	renew := func(problem.Problem) { writeKeyPair(t, file, 90) }
	writeKeyPair(t, file, 15)
	r := configFile{http: fmt.Sprintf("tls: {certificate: %q, key: %[1]q}", file)}.start(t)
	status := statusOverTLS(r)
	require.Empty(t, status.Status(t).Problems)

	writeKeyPair(t, file, 13)
	status.Rehearse(t, "certificate-expiring", renew)
	for _, daysLeft := range []int{-1, 91} {
		writeKeyPair(t, file, daysLeft)
		require.NoError(t, r.Reload())
		status.Rehearse(t, "certificate-invalid", renew)
	}
	filetest.Write(t, file, "broken")
	status.Rehearse(t, "certificate-renewal-failing", renew)
}

// The authority refuses every request, so the certificates arrive through the cache. The end-to-end
// tests follow the remedies with a real authority.
func TestProblemsOfLetsEncrypt(t *testing.T) {
	t.Parallel()
	authority := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"type": "urn:ietf:params:acme:error:dns", "detail": "NXDOMAIN"}`, http.StatusBadRequest)
	}))
	t.Cleanup(authority.Close)
	cache := t.TempDir()
	r := configFile{
		http: fmt.Sprintf("tls: {letsencrypt: {cachefile: %q, hosts: [registry.example.test], directoryurl: %q}}", cache, authority.URL),
	}.start(t)
	statusOverTLS(r).Rehearse(t, "certificate-missing", func(p problem.Problem) {
		require.Contains(t, p.Cause, "NXDOMAIN")
		require.Contains(t, p.Remedy, "A or AAAA record")
		writeKeyPair(t, filepath.Join(cache, "registry.example.test"), 90)
		require.NoError(t, r.Reload())
	})
}
