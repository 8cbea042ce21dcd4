package mirror_test

import (
	"context"
	"net/http"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// The fixtures in this file are for tests that run in a synctest bubble. Such a test can wait for
// the mirror's timeouts and background work at no cost, and no timeout expires just because the
// machine is busy.

// virtualProxy returns an upstream registry and a mirror of it, as the configuration section
// "proxy" sets it up.
func virtualProxy(t testing.TB) (*origin, *testMirror) {
	o, opt := virtualOrigin(t)
	store, groups := newStore(t, images.Options{})
	m, err := mirror.New(store, opt)
	require.NoError(t, err)
	t.Cleanup(m.Close)
	c := virtualClient(t, m, api.New(m, api.Options{WhyRefused: refuseChanges, Secret: []byte("a secret of the test that is long")}))
	c.groups = groups
	return o, c
}

// virtualMirror returns an upstream registry and a registry that mirrors it under the given name,
// as the configuration section "mirror" sets it up. The mirror compares a tag with upstream on
// every request.
func virtualMirror(t testing.TB, name string) (*origin, *several) {
	o, opt := virtualOrigin(t)
	opt.Name = name
	store, r := newRegistries(t, mirror.Registry{Options: opt})
	return o, &several{virtualClient(t, r.Mirrors()[0], api.New(r, api.Options{Secret: []byte("a secret of the test that is long")})), store, r}
}

// virtualOrigin returns an upstream registry, and the options with which a mirror reaches it.
func virtualOrigin(t testing.TB) (*origin, mirror.Options) {
	store, _ := newStore(t, images.Options{})
	o := newHandler(store)
	o.url = "http://upstream.example"
	return o, mirror.Options{URL: o.url, Dial: serveInMemory(t, remotetest.WithTokens(o)).dial, Lookup: lookupInMemory}
}

// lookupInMemory resolves every name to a public address, without a DNS query.
func lookupInMemory(context.Context, string, string) ([]netip.Addr, error) {
	return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
}

// virtualClient returns a client of the handler that serves a mirror.
func virtualClient(t testing.TB, m *mirror.Mirror, h http.Handler) *testMirror {
	transport := &http.Transport{DialContext: serveInMemory(t, h).dial}
	t.Cleanup(transport.CloseIdleConnections)
	return &testMirror{Mirror: m, t: t, url: "http://cache.example", client: &http.Client{Transport: transport}}
}
