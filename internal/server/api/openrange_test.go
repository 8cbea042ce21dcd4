package api

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// counted records the number of bytes that a server sends.
type counted struct {
	net.Listener
	n atomic.Int64
}

type countedConn struct {
	net.Conn
	l *counted
}

func (l *counted) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &countedConn{c, l}, nil
}

func (c *countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.l.n.Add(int64(n))
	return n, err
}

// Like containerd, the client reads a blob by repeatedly requesting an open-ended range, reading a
// part, and closing the connection.
func TestOpenRangesThatAreClosed(t *testing.T) {
	longtest.SkipConcurrent(t)
	g := newRegistry(t)
	g.handler.openPause = time.Minute // long enough for any machine
	const size = 20 << 20
	content := strings.Repeat("0123456789abcdef", size/16)
	path := "/v2/a/blobs/" + g.blob("a", content).String()
	for _, test := range []struct {
		name   string
		chunk  int
		server func(*httptest.Server)
	}{
		{"HTTP/1.1", 1 << 20, (*httptest.Server).Start},
		{"TLS", 1 << 20, (*httptest.Server).StartTLS},
		{"HTTP/2", 1 << 20, func(s *httptest.Server) { s.EnableHTTP2 = true; s.StartTLS() }},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := &counted{}
			s := httptest.NewUnstartedServer(g.handler)
			l.Listener = s.Listener
			s.Listener = l
			test.server(s)
			defer s.Close()
			g.store.mu.Lock()
			g.store.read = 0
			g.store.mu.Unlock()
			g.store.group.bytes.Store(0)
			b := make([]byte, test.chunk)
			for n := 0; n < size; n += test.chunk {
				r, err := http.NewRequest("GET", s.URL+path, nil)
				require.NoError(t, err)
				r.Header.Set("Range", fmt.Sprintf("bytes=%d-", n))
				resp, err := s.Client().Do(r)
				require.NoError(t, err)
				require.Equal(t, http.StatusPartialContent, resp.StatusCode)
				require.EqualValues(t, size-n, resp.ContentLength)
				_, err = io.ReadFull(resp.Body, b)
				require.NoError(t, err)
				require.True(t, content[n:n+test.chunk] == string(b), "wrong content at %d", n)
				resp.Body.Close()
			}
			require.Less(t, float64(g.store.group.bytes.Load()), 1.1*size, "read from storage")
			require.Less(t, float64(l.n.Load()), 1.1*size, "sent")
		})
	}
}

func TestOpenRangesThatAreReadToTheirEnd(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	g := newRegistry(t)
	content := strings.Repeat("0123456789abcdef", (openSteps+2)<<16) + "end"
	path := "/v2/a/blobs/" + g.blob("a", content).String()
	for _, from := range []int{0, 1, 12345678, len(content) - openStep, len(content) - openStep - 1, len(content) - 1} {
		a := g.Expect(http.StatusPartialContent, "GET", path, nil, "Range", fmt.Sprintf("bytes=%d-", from))
		require.True(t, content[from:] == a.Text(), "wrong content from %d", from)
	}
}
