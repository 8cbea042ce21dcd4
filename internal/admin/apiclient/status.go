package apiclient

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/remote"
)

// NewLocal returns a Client that connects to an address on this machine; see LocalTransport.
func NewLocal(base *url.URL, credentials remote.Credentials, network, address string) *Client {
	c := New(base, credentials, nil)
	c.http.Transport = LocalTransport(network, address)
	return c
}

// LocalTransport sends all requests to an address on this machine. It does not verify the
// certificate, which is for the registry's public name.
func LocalTransport(network, address string) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DisableKeepAlives: true,
	}
}

// statusAttempts is how often Problems tries to reach a machine that has the route.
const statusAttempts = 8

// Problems returns the status of the registry. During a rolling upgrade, a load balancer can choose
// a machine that lacks the route, so Problems retries the status 404 on new connections.
func (c *Client) Problems(ctx context.Context) (s problem.Status, err error) {
	for range statusAttempts {
		if err = c.call(ctx, "status", nil, nil, &s); Status(err) != http.StatusNotFound {
			break
		}
		c.Close()
	}
	return s, err
}

// GetRoot decodes the response for a path that ignores the registry's prefix.
func (c *Client) GetRoot(ctx context.Context, path string, result any) error {
	return c.send(ctx, c.base.ResolveReference(&url.URL{Path: path}), nil, false, result)
}

// Readiness returns whether the registry is ready, and the reasons that /readyz lists. It needs
// no valid login.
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
