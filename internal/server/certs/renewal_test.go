package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/acme/autocert"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
)

// ordersAtStart reports whether a registry tries to replace its cached certificate. The authority
// must refuse orders.
func ordersAtStart(t *testing.T, cache, directory string) bool {
	m, stop := start(t, Options{Hosts: []string{name}, Cache: cache, DirectoryURL: directory})
	<-m.hosts[0].ecdsa.attempted
	stop()
	status := m.Statuses()[0]
	require.NotNil(t, status.Leaf, "the cached certificate stays in use")
	return status.Failure != nil
}

func TestChangedAuthorityCausesAnOrder(t *testing.T) {
	staging, _ := refusingAuthority(t, http.StatusForbidden, "unauthorized", "no")
	production, _ := refusingAuthority(t, http.StatusForbidden, "unauthorized", "no")
	cache := t.TempDir()
	put(t, cache, name, issue(t, false, 80))
	require.False(t, ordersAtStart(t, cache, staging), "an earlier version has stored the certificate")
	require.True(t, ordersAtStart(t, cache, production))
	require.True(t, ordersAtStart(t, cache, production), "the first order has failed")
	require.False(t, ordersAtStart(t, cache, staging))

	put(t, cache, name, issue(t, false, 90))
	require.False(t, ordersAtStart(t, cache, production), "an earlier version has replaced the certificate")

	letsEncrypt := &authority{cache: autocert.DirCache(t.TempDir())}
	for issuer, want := range map[string]bool{"(STAGING) Pseudo Plum E5": true, "E5": false} {
		require.Equal(t, want, letsEncrypt.isForeign(t.Context(), name, &x509.Certificate{Issuer: pkix.Name{CommonName: issuer}}))
	}
}

func TestAuthorityCanAdvanceTheRenewal(t *testing.T) {
	// The identifiers are those of the example in RFC 9773, section 4.1.
	const id = "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE"
	pair := certtest.Issue(t, nil, x509.Certificate{
		DNSNames: []string{name}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(0, 0, 90), SerialNumber: big.NewInt(0x87654321),
		AuthorityKeyId: []byte("\x69\x88\x5b\x6b\x87\x46\x40\x41\xe1\xb3\x7b\x84\x7b\xa0\xae\x2c\xde\x01\xc8\xd4"),
	}).TLS()

	window := func(startDay, endDay int) string {
		day := func(n int) string { return time.Now().AddDate(0, 0, n).Format(time.RFC3339) }
		return fmt.Sprintf(`{"suggestedWindow": {"start": %q, "end": %q}}`, day(startDay), day(endDay))
	}
	for answer, want := range map[string]bool{window(-2, -1): true, window(1, 2): false, window(-1, -2): false, "{}": false, "<html>": false} {
		mux := http.NewServeMux()
		mux.HandleFunc("GET /directory", func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"renewalInfo": "http://%s/info"}`, r.Host)
		})
		mux.HandleFunc("GET /info/"+id, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, answer) })
		server := httptest.NewServer(mux)
		t.Cleanup(server.Close)
		cache := t.TempDir()
		put(t, cache, name, &pair)
		require.Equal(t, want, ordersAtStart(t, cache, server.URL+"/directory"), answer)
	}
}

func TestPausedAccountShowsTheWholeLink(t *testing.T) {
	link := "https://portal.letsencrypt.org/sfe/v1/unpause?jwt=eyJhbGciOiJIUzI1NiJ9." + strings.Repeat("a", 500) + ".sig-_nature"
	url, _ := refusingAuthority(t, http.StatusTooManyRequests, "rateLimited", "Your account is paused. Please visit: "+link)
	m, _ := start(t, Options{Hosts: []string{name}, Cache: t.TempDir(), DirectoryURL: url})
	<-m.hosts[0].ecdsa.attempted
	failure := m.Statuses()[0].Failure
	require.Contains(t, failure.Remedy, " "+link+" ")
	require.NotContains(t, failure.Cause, "jwt=")
}
