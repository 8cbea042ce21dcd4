package oidc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
)

// newClient returns an HTTP client for requests to an issuer. The client limits the duration of
// each request and the size of each response.
func newClient(cas *x509.CertPool, dial func(ctx context.Context, network, address string) (net.Conn, error)) *http.Client {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.TLSClientConfig = &tls.Config{RootCAs: cas, MinVersion: tls.VersionTLS12}
	t.ResponseHeaderTimeout = requestTimeout
	if dial != nil {
		t.DialContext, t.Proxy = dial, nil
	}
	return &http.Client{Timeout: requestTimeout, Transport: limited{t}, CheckRedirect: keepTLS}
}

// keepTLS is a redirect policy that follows redirects, except from https to http.
func keepTLS(next *http.Request, via []*http.Request) error {
	if next.URL.Scheme != "https" && via[0].URL.Scheme == "https" {
		return errors.New("the issuer redirects from https to http")
	}
	if len(via) >= 5 {
		return errors.New("the issuer sent too many redirects")
	}
	return nil
}

// limited is an http.RoundTripper that limits the size of response bodies.
type limited struct{ http.RoundTripper }

func (l limited) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(r)
	if err == nil {
		resp.Body = &limitedBody{resp.Body, maxResponse}
	}
	return resp, err
}

type limitedBody struct {
	io.ReadCloser
	left int
}

func (b *limitedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.left -= n
	if b.left < 0 {
		return 0, fmt.Errorf("the response has more than %d bytes", maxResponse)
	}
	return n, err
}
