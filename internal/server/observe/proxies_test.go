package observe

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestClientBehindProxies(t *testing.T) {
	proxies, err := NewTrustedProxies(&config.HTTP{TrustedProxies: []string{"10.0.0.0/8", "127.0.0.1", "fd00::/8", "unix"}})
	require.NoError(t, err)
	for _, c := range []struct{ remote, forwarded, want string }{
		{"203.0.113.9:1234", "1.1.1.1", "203.0.113.9"},               // not a trusted proxy, so the header is ignored
		{"127.0.0.1:1", "", "127.0.0.1"},                             // no header
		{"127.0.0.1:1", "203.0.113.9", "203.0.113.9"},                // a proxy
		{"10.1.1.1:1", "1.1.1.1, 203.0.113.9", "203.0.113.9"},        // the client forged the first entry
		{"10.1.1.1:1", "203.0.113.9, 10.2.2.2", "203.0.113.9"},       // two proxies
		{"10.1.1.1:1", "10.3.3.3, 10.2.2.2", "10.3.3.3"},             // a client inside the proxies' network
		{"10.1.1.1:1", "1.1.1.1, nonsense", "10.1.1.1"},              // entries before an invalid one are ignored
		{"10.1.1.1:1", "203.0.113.9:5555", "203.0.113.9"},            // with a port
		{"[fd00::1]:1", "[2001:db8::1]:80", "2001:db8::1"},           // IPv6
		{"[::ffff:10.1.1.1]:1", "::ffff:203.0.113.9", "203.0.113.9"}, // IPv4 in IPv6
		{"@", "203.0.113.9", "203.0.113.9"},                          // a unix socket
	} {
		r := &http.Request{RemoteAddr: c.remote, Header: http.Header{}}
		if c.forwarded != "" {
			r.Header.Set("X-Forwarded-For", c.forwarded)
		}
		require.Equal(t, c.want, proxies.client(r), "%v", c)
	}
	none, err := NewTrustedProxies(&config.HTTP{})
	require.NoError(t, err)
	require.Equal(t, "unix", none.client(&http.Request{RemoteAddr: "@", Header: http.Header{"X-Forwarded-For": {"1.1.1.1"}}}))
}

// If http.trustedproxies is not set, a forwarded address is available only as an unconfirmed
// address.
func TestUnconfirmedClients(t *testing.T) {
	none, err := NewTrustedProxies(&config.HTTP{})
	require.NoError(t, err)
	some, err := NewTrustedProxies(&config.HTTP{TrustedProxies: []string{"10.0.0.1"}})
	require.NoError(t, err)
	for forwarded, want := range map[string]string{"": "", "203.0.113.9": "203.0.113.9", "1.1.1.1, [2001:db8::1]:80": "2001:db8::1", "1.1.1.1, nonsense": "", ",": ""} {
		r := &http.Request{RemoteAddr: "127.0.0.1:1", Header: http.Header{"X-Forwarded-For": {forwarded}}}
		require.Equal(t, want, none.Unconfirmed(r), forwarded)
		require.Empty(t, some.Unconfirmed(r), forwarded)
	}
	require.Empty(t, none.Unconfirmed(&http.Request{RemoteAddr: "127.0.0.1:1"}))
}

func TestRequestIDOfProxies(t *testing.T) {
	proxies, err := NewTrustedProxies(&config.HTTP{TrustedProxies: []string{"127.0.0.1"}})
	require.NoError(t, err)
	for id, want := range map[string]string{"abc-123": "abc-123", "a b": "", "a\x1b[31m": "", `a"b`: "", string(make([]byte, 200)): ""} {
		r := &http.Request{RemoteAddr: "127.0.0.1:1", Header: http.Header{requestIDHeader: {id}}}
		require.Equal(t, want, proxies.requestID(r), "%q", id)
		r.RemoteAddr = "127.0.0.2:1"
		require.Empty(t, proxies.requestID(r))
	}
}
