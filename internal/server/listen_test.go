package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/http"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// certificate creates a self-signed certificate that is valid for both servers and clients.
func certificate(t *testing.T) (certFile, keyFile string, pair tls.Certificate) {
	t.Helper()
	issued := certtest.Issue(t, nil, x509.Certificate{Subject: pkix.Name{CommonName: "test"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true})
	certFile, keyFile = issued.Write(t, t.TempDir())
	return certFile, keyFile, issued.TLS()
}

func TestTLSWithClientCertificates(t *testing.T) {
	t.Parallel()
	certFile, keyFile, pair := certificate(t)
	r := configFile{
		http:      "tls: {certificate: " + certFile + ", key: " + keyFile + ", clientcas: [" + certFile + "]}",
		elliptics: oneGroup(t),
	}.start(t)
	pool := x509.NewCertPool()
	pool.AddCert(pair.Leaf)
	get := func(certificates ...tls.Certificate) (registrytest.Response, error) {
		transport := &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{RootCAs: pool, Certificates: certificates}}
		defer transport.CloseIdleConnections()
		return registrytest.New(t, "https://"+r.Addr().String()).Via(&http.Client{Transport: transport}).Try("GET", "/v2/", nil)
	}
	resp, err := get(pair)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, resp.StatusCode)
	_, err = get()
	require.Error(t, err, "a client without a certificate")
}

// A handshake that waits long for its turn still succeeds, but a client that stalls is dropped.
func TestWaitForTurnDoesNotCountAgainstHandshake(t *testing.T) {
	t.Parallel()
	_, _, pair := certificate(t)
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer near.Close()
		defer far.Close()
		require.NoError(t, near.SetDeadline(time.Now().Add(time.Second))) // net/http sets a deadline too.
		registry := tls.Server(near, &tls.Config{
			Certificates:           []tls.Certificate{pair},
			SessionTicketsDisabled: true, // A pipe would block until the client reads the ticket.
			GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
				time.Sleep(time.Hour)
				return server.AwaitHandshake(hello)
			},
		})
		client := tls.Client(far, &tls.Config{RootCAs: roots, ServerName: "127.0.0.1", Time: func() time.Time { return pair.Leaf.NotBefore }})
		go func() { _ = client.Handshake() }()
		require.NoError(t, registry.Handshake())

		_, err := registry.Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	})
}

func TestBadTLS(t *testing.T) {
	certFile, keyFile, _ := certificate(t)
	ok := "certificate: " + certFile + ", key: " + keyFile
	for lines, want := range map[string]string{
		"certificate: " + certFile:                                    "http.tls: certificate and key are both needed",
		"certificate: " + keyFile + ", key: " + keyFile:               "http.tls.certificate, http.tls.key: ",
		ok + ", minimumtls: tls1.0":                                   `http.tls.minimumtls: bad value "tls1.0"; expected tls1.2 or tls1.3`,
		ok + ", ciphersuites: [TLS_RSA_WITH_RC4_128_SHA]":             `http.tls.ciphersuites: bad value "TLS_RSA_WITH_RC4_128_SHA"; expected names of cipher suites`,
		ok + ", clientcas: [/no/such/file]":                           "http.tls.clientcas: open /no/such/file",
		ok + ", clientcas: [" + keyFile + "]":                         "holds no certificate in PEM",
		ok + ", clientcas: [" + certFile + "], clientauth: no-thanks": `http.tls.clientauth: bad value "no-thanks"; expected request-client-cert, `,
		ok + ", letsencrypt: {cachefile: x}":                          "http.tls: certificate and letsencrypt cannot be combined",
	} {
		file := configFile{http: "tls: {" + lines + "}"}.write(t)
		s, err := config.Load(file)
		if err == nil {
			_, err = server.New(context.Background(), s, log)
		}
		require.ErrorContains(t, err, want, lines)
	}
}
