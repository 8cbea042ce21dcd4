package mirror_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// withTokens makes the upstream registry require the token "good". The token server that issues it
// has a different local host name.
func withTokens(t *testing.T, o *origin, give http.HandlerFunc) {
	s := httptest.NewServer(give)
	t.Cleanup(s.Close)
	address, err := url.Parse(s.URL)
	require.NoError(t, err)
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") == "Bearer good" {
			return false
		}
		return respondsWith(http.StatusUnauthorized, "WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://localhost:%s/token",service="s"`, address.Port()))(w, r)
	})
}

func TestTokenServers(t *testing.T) {
	o := newOpenOrigin(t)
	o.image(t, "app:v1", []byte("x"))
	t.Run("refuses, with a time", func(t *testing.T) {
		for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
			withTokens(t, o, func(w http.ResponseWriter, r *http.Request) { respondsWith(status, "Retry-After", "17")(w, r) })
			m := newMirror(t, o.url)
			began := time.Now()
			for _, path := range []string{"app/manifests/v1", "app/tags/list"} {
				a := m.do("GET", path)
				require.Equal(t, status, a.StatusCode, string(a.body))
				seconds, err := strconv.Atoi(a.Header.Get("Retry-After"))
				require.NoError(t, err)
				require.InDelta(t, 17, seconds, time.Since(began).Seconds(), "the mirror counts the time down")
			}
		}
	})
	t.Run("gives tokens to everybody", func(t *testing.T) {
		withTokens(t, o, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"token":"good"}`) })
		require.Equal(t, http.StatusOK, newMirror(t, o.url).do("GET", "app/manifests/v1").StatusCode)
	})
	t.Run("takes an identity token", func(t *testing.T) {
		withTokens(t, o, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost && r.PostFormValue("grant_type") == "refresh_token" && r.PostFormValue("refresh_token") == "identity" {
				_, _ = io.WriteString(w, `{"access_token":"good"}`)
				return
			}
			respondsWith(http.StatusUnauthorized)(w, r)
		})
		m := newMirror(t, o.url, func(o *mirror.Options) {
			o.Credentials = func(context.Context, bool) (string, string, error) { return "<token>", "identity", nil }
		})
		require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/v1").StatusCode)
	})
	t.Run("is on this machine, and the registry is not", func(t *testing.T) {
		var asked atomic.Bool
		withTokens(t, o, func(http.ResponseWriter, *http.Request) { asked.Store(true) })
		m := newMirror(t, "http://r.example.org")
		m.DialTo(strings.TrimPrefix(o.url, "http://"))
		m.Resolve("192.0.2.1")
		m.refused("app/manifests/v1", http.StatusBadGateway, "UNAVAILABLE")
		require.False(t, asked.Load())
	})
}

// deaf is a connection that can silently drop all writes, as when a firewall has forgotten the
// connection.
type deaf struct {
	net.Conn
	number int64
	dead   *atomic.Int64 // the number of the last connection that drops writes
}

func (d *deaf) Write(p []byte) (int, error) {
	if d.number <= d.dead.Load() {
		return len(p), nil
	}
	return d.Conn.Write(p)
}

// A dead HTTP/2 connection is replaced instead of timing out every request.
func TestDeadHTTP2Connection(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	s := httptest.NewUnstartedServer(o.registry)
	s.EnableHTTP2 = true
	s.StartTLS()
	defer s.Close()
	m := newMirror(t, s.URL)
	var dead atomic.Int64 // connections up to this number are dead
	var dialed atomic.Int64
	m.Secure(s.Client().Transport.(*http.Transport).TLSClientConfig, func(c net.Conn) net.Conn {
		return &deaf{Conn: c, number: dialed.Add(1), dead: &dead}
	})
	m.Ping(50 * time.Millisecond) // a busy machine may miss this deadline
	gets := func(want digest.Digest) func() bool {
		return func() bool {
			m.ClearBackoffs()
			return m.do("GET", "app/manifests/v1").Header.Get("Docker-Content-Digest") == want.String()
		}
	}
	first, _ := o.image(t, "app:v1", []byte("1"))
	require.Eventually(t, gets(first), 20*time.Second, 10*time.Millisecond)
	second, _ := o.image(t, "app:v1", []byte("2"))
	dead.Store(dialed.Load())
	require.Eventually(t, gets(second), 20*time.Second, 10*time.Millisecond)
}
