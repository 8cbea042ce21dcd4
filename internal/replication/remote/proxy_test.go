package remote_test

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
)

func TestFailingProxyIsNamed(t *testing.T) {
	for _, c := range []struct {
		scheme string
		status int // 0 if the proxy is down
		want   string
	}{
		{"https", 0, "is unreachable"},
		{"http", 0, "is unreachable"},
		{"https", http.StatusProxyAuthRequired, "requires a valid login"},
		{"http", http.StatusProxyAuthRequired, "requires a valid login"},
		{"https", http.StatusForbidden, "responds with status 403"},
	} {
		synctest.Test(t, func(t *testing.T) {
			link := linktest.Serve(t, linktest.Options{}, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(c.status) }))
			u, err := remote.NewEndpoint(remote.EndpointOptions{
				URL: c.scheme + "://upstream.example",
				Lookup: func(context.Context, string, string) ([]netip.Addr, error) {
					return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
				},
				Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
					if c.status == 0 {
						return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
					}
					return link.Dial(ctx, network, address)
				},
			})
			require.NoError(t, err)
			defer u.Close()
			u.Transport().Proxy = http.ProxyURL(&url.URL{Scheme: "http", User: url.UserPassword("cache", "s3cr3t"), Host: "127.0.0.1:3128"})
			_, err = u.Manifest(t.Context(), "app", "1", 1000)
			var failed *remote.Error
			require.ErrorAs(t, err, &failed)
			status, message, _ := failed.Failure()
			require.Equal(t, http.StatusBadGateway, status)
			require.Contains(t, message, "HTTP proxy "+c.want)
			require.NotContains(t, message+err.Error(), "s3cr3t")
		})
	}
}
