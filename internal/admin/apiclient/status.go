package apiclient

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// LocalTransport returns a transport that sends all requests to the given address on this machine.
// It does not verify the server's certificate, because the certificate is issued for the registry's
// public name rather than for the local address. It presents one of the certificates if asked.
func LocalTransport(network, address string, certificates []tls.Certificate) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, Certificates: certificates},
		DisableKeepAlives: true,
	}
}

// Problems returns the status of the registry, including its current problems.
func (c *Client) Problems(ctx context.Context) (problem.Status, error) {
	return Get(ctx, c, ops.Status, ops.None{})
}

// Certificate returns the TLS certificate with which the last response arrived, or nil. It belongs
// to a proxy if one terminates TLS.
func (c *Client) Certificate() *x509.Certificate { return c.certificate.Load() }

// IsLoginLost reports whether a request for the status had a login that did not reach the registry.
func IsLoginLost(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	return ok && refusal.sentLogin && refusal.Code == apicode.NoLogin
}

// GetRoot sends a GET request and decodes the JSON response into result. The path, such as /readyz,
// is relative to the root of the server, not to the path prefix in the client's base URL.
func (c *Client) GetRoot(ctx context.Context, path string, result any) error {
	return c.send(ctx, c.base.ResolveReference(&url.URL{Path: path}), nil, false, result)
}

// Readiness requests /readyz, and returns whether the registry is ready, together with the reasons
// that the response lists. The request succeeds even without valid credentials.
func (c *Client) Readiness(ctx context.Context) (ready bool, reasons []string, err error) {
	var condition struct {
		Status  string
		Reasons []string
	}
	err = c.GetRoot(ctx, "/readyz", &condition)
	if refusal, ok := errors.AsType[*Error](err); ok && len(refusal.Reasons) > 0 {
		return false, refusal.Reasons, nil
	}
	return condition.Status != "", condition.Reasons, err
}

// IsAbsent reports whether a server says that it has no JSON API below base. It sends no login.
func IsAbsent(ctx context.Context, base *url.URL, transport *http.Transport) bool {
	c := New(base, nil, transport)
	defer c.Close()
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, base.JoinPath("ui/openapi.yaml").String(), nil)
	if err != nil {
		return false
	}
	request.Header.Set("Accept", "application/json")
	response, err := c.http.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusNotFound
}
