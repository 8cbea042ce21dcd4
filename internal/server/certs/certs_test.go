package certs

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// These tests need no working authority. The tests in e2e/golive_test.go obtain real certificates.

const name = "registry.example.test"

// refusingAuthority responds to every request with a problem document, and counts the requests.
func refusingAuthority(t *testing.T, status int, kind, detail string) (url string, requests *atomic.Int32) {
	requests = new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		if status == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", "7200")
		}
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(map[string]string{"type": "urn:ietf:params:acme:error:" + kind, "detail": detail})
	}))
	t.Cleanup(server.Close)
	return server.URL, requests
}

// start runs a Manager. The returned function stops it, and returns its log.
func start(t *testing.T, opt Options) (*Manager, func() string) {
	var log bytes.Buffer
	m, err := New(opt, slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	stop := m.Start()
	t.Cleanup(stop)
	return m, func() string {
		stop()
		return log.String()
	}
}

// handshake returns the certificate that a client receives.
func handshake(t *testing.T, get func(*tls.ClientHelloInfo) (*tls.Certificate, error), client *tls.Config) *x509.Certificate {
	t.Helper()
	near, far := net.Pipe()
	defer near.Close()
	go func() {
		defer far.Close()
		_ = tls.Server(far, &tls.Config{GetCertificate: get, SessionTicketsDisabled: true, NextProtos: []string{Protocol}}).Handshake()
	}()
	client.InsecureSkipVerify = true
	conn := tls.Client(near, client)
	require.NoError(t, conn.HandshakeContext(t.Context()))
	return conn.ConnectionState().PeerCertificates[0]
}

// issue returns a certificate that lasts for 90 days, of which the given number are left.
func issue(t *testing.T, useRSA bool, daysLeft int) *tls.Certificate {
	key, err := newKey(useRSA)
	require.NoError(t, err)
	expiry := time.Now().AddDate(0, 0, daysLeft)
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: expiry.AddDate(0, 0, -90), NotAfter: expiry}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func put(t *testing.T, dir, file string, cert *tls.Certificate) {
	require.NoError(t, (&authority{cache: autocert.DirCache(dir)}).store(t.Context(), file, cert))
}

// Earlier versions used autocert, which writes ECDSA keys in the format of SEC 1.
func TestCacheOfEarlierVersionsIsUsed(t *testing.T) {
	url, requests := refusingAuthority(t, http.StatusForbidden, "unauthorized", "no")
	dir := t.TempDir()
	earlier := &autocert.Manager{Cache: autocert.DirCache(dir), Prompt: autocert.AcceptTOS, Client: &acme.Client{DirectoryURL: url}}
	_, err := earlier.GetCertificate(&tls.ClientHelloInfo{ServerName: name, CipherSuites: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256}})
	require.Error(t, err, "the request only creates the account key")
	requests.Store(0)
	cert := issue(t, false, 60)
	der, err := x509.MarshalECPrivateKey(cert.PrivateKey.(*ecdsa.PrivateKey))
	require.NoError(t, err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), encodeCertificate(cert.Certificate[0])...)
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))

	m, stop := start(t, Options{Hosts: []string{strings.ToUpper(name)}, Cache: dir, DirectoryURL: url})
	for _, serverName := range []string{name, "", "localhost"} {
		require.Equal(t, cert.Certificate[0], handshake(t, m.GetCertificate, &tls.Config{ServerName: serverName}).Raw, serverName)
	}
	key, err := m.authority.accountKey(t.Context())
	require.NoError(t, err)
	require.True(t, earlier.Client.Key.(*ecdsa.PrivateKey).Equal(key))
	<-m.hosts[0].ecdsa.attempted
	require.Empty(t, stop())
	require.Zero(t, requests.Load())
}

func TestFailureIsLoggedOnce(t *testing.T) {
	for _, c := range []struct {
		status     int
		kind, want string
	}{
		{http.StatusBadRequest, "dns", "create an A or AAAA record for " + name},
		{http.StatusBadRequest, "connection", "its port 443 is open"},
		{http.StatusForbidden, "unauthorized", "no proxy terminates TLS"},
		{http.StatusBadRequest, "invalidContact", "letsencrypt.email\" retry_in=1m0s"},
		{http.StatusTooManyRequests, "rateLimited", "survives restarts\" retry_in=2h0m0s"},
	} {
		url, requests := refusingAuthority(t, c.status, c.kind, "first\nsecond"+strings.Repeat(".", 10000))
		m, stop := start(t, Options{Hosts: []string{name}, Cache: t.TempDir(), DirectoryURL: url})
		for range 3 {
			require.True(t, IsPlaceholder(handshake(t, m.GetCertificate, &tls.Config{ServerName: name})))
		}
		log := stop()
		require.Equal(t, 1, strings.Count(log, "\n"), log)
		require.Contains(t, log, "cannot obtain a certificate for "+name+": the authority says: first second")
		require.Contains(t, log, c.want)
		require.Less(t, len(log), 1000)
		require.EqualValues(t, 1, requests.Load(), "clients cause no requests to the authority")
	}
}

func TestOldCertificateIsServedWhileRenewalFails(t *testing.T) {
	url, _ := refusingAuthority(t, http.StatusForbidden, "caa", "no")
	for daysLeft, served := range map[int]bool{20: true, -1: false} {
		dir := t.TempDir()
		put(t, dir, name, issue(t, false, daysLeft))
		m, _ := start(t, Options{Hosts: []string{name}, Cache: dir, DirectoryURL: url})
		<-m.hosts[0].ecdsa.attempted
		require.Equal(t, served, !IsPlaceholder(handshake(t, m.GetCertificate, &tls.Config{ServerName: name})))
		require.Equal(t, served, m.Statuses()[0].Leaf != nil)
		require.Contains(t, m.Statuses()[0].Failure.Remedy, "CAA")

		put(t, dir, name, issue(t, false, 90)) // by another machine
		m.Retry()
		require.Eventually(t, func() bool { return m.Statuses()[0].Failure == nil }, time.Minute, time.Millisecond)
	}
}

func TestUnusableSettings(t *testing.T) {
	url, requests := refusingAuthority(t, http.StatusForbidden, "unauthorized", "no")
	file := filetest.Temp(t, "letsencrypt.json", "{}")
	bad := []string{name + ":5000", "*.example.test", "localhost", "192.0.2.1", "https://" + name}
	m, stop := start(t, Options{Hosts: append(bad, name), Cache: file, DirectoryURL: url})
	<-m.hosts[0].ecdsa.attempted
	log := stop()
	for _, host := range bad {
		require.Contains(t, log, fmt.Sprintf(`hosts: \"%s\" cannot get a certificate`, host))
	}
	require.Contains(t, log, file+" is a file")
	require.Contains(t, log, "cannot store the certificate")
	require.Zero(t, requests.Load(), "a certificate that cannot be stored would only use up the rate limit")
}

func TestStopInterruptsARequest(t *testing.T) {
	asked, cancel := context.WithCancel(t.Context())
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}))
	defer server.Close()
	_, stop := start(t, Options{Hosts: []string{name}, Cache: t.TempDir(), DirectoryURL: server.URL})
	<-asked.Done()
	require.Empty(t, stop())
}

func TestSelfSigned(t *testing.T) {
	for _, host := range []string{name, "192.0.2.1", "2001:db8::1", strings.Repeat("long.", 20) + name} {
		certPEM, keyPEM, err := SelfSigned(host)
		require.NoError(t, err)
		pair, err := tls.X509KeyPair(certPEM, keyPEM)
		require.NoError(t, err)
		roots := x509.NewCertPool()
		roots.AddCert(pair.Leaf)
		_, err = pair.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots})
		require.NoError(t, err)
		require.False(t, pair.Leaf.IsCA)
	}
}
