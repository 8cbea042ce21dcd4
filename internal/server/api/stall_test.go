package api

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/pipetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// inMemory is like newRegistry, but works inside synctest.
func inMemory(t *testing.T, stall time.Duration) *registry { return inMemoryWith(t, stall, nil) }

// inMemoryWith is like inMemory, but the server and its client speak the given protocols.
func inMemoryWith(t *testing.T, stall time.Duration, protocols *http.Protocols) *registry {
	g := unserved(t, func(o *Options) { o.StallTimeout = stall })
	m := pipetest.Listen()
	g.serve(&httptest.Server{Listener: m, Config: &http.Server{Handler: g, Protocols: protocols}})
	transport := g.client.Transport.(*http.Transport)
	transport.DialContext, transport.Protocols = m.Dial, protocols
	return g
}

// dial opens a raw connection to the registry.
func (g *registry) dial() net.Conn {
	g.t.Helper()
	dial := g.client.Transport.(*http.Transport).DialContext
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	c, err := dial(g.t.Context(), "tcp", strings.TrimPrefix(g.url, "http://"))
	require.NoError(g.t, err)
	g.t.Cleanup(func() { c.Close() })
	require.NoError(g.t, c.SetDeadline(time.Now().Add(30*time.Second)))
	return c
}

// stored is like blob, but writes directly to the store, because a request could stall on a busy
// machine.
func (g *registry) stored(repository, content string) digest.Digest {
	g.t.Helper()
	d := digest.FromString(content)
	_, err := g.store.PutBlob(g.t.Context(), repository, strings.NewReader(content), d, "")
	require.NoError(g.t, err)
	return d
}

func TestABodyThatStallsEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := inMemory(t, time.Second)
		location := g.start("a", "")
		c := g.dial()
		fmt.Fprintf(c, "PATCH %s HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n0123456789", strings.TrimPrefix(location, g.url))
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusRequestTimeout, resp.StatusCode)
		_, err = io.Copy(io.Discard, c)
		require.NoError(t, err, "the connection is closed")
		require.Equal(t, "0-9", g.do("GET", location, nil).Header.Get("Range"), "the received bytes are stored")

		c = g.dial()
		fmt.Fprintf(c, "PUT /v2/a/manifests/v HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{")
		resp, err = http.ReadResponse(bufio.NewReader(c), nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusRequestTimeout, resp.StatusCode)
	})
}

// A slow client is served as long as it makes progress.
func TestASlowBodyIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := inMemory(t, 3*time.Second)
		content := strings.Repeat("x", 20)
		location := g.start("a", "")
		c := g.dial()
		fmt.Fprintf(c, "PUT %s HTTP/1.1\r\nHost: x\r\nContent-Length: 20\r\n\r\n", strings.TrimPrefix(with(location, "digest", digest.FromString(content).String()), g.url))
		for range content {
			time.Sleep(160 * time.Millisecond) // the pauses add up to more than the stall timeout
			fmt.Fprint(c, "x")
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusCreated, resp.StatusCode)
	})
}

func TestAResponseThatStallsEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := inMemory(t, time.Second)
		content := strings.Repeat("0123456789", 1<<20)
		d := g.stored("a", content)
		c := g.dial()
		fmt.Fprintf(c, "GET /v2/a/blobs/%s HTTP/1.1\r\nHost: x\r\n\r\n", d)
		r := bufio.NewReader(c)
		resp, err := http.ReadResponse(r, nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, resp.StatusCode)
		g.awaitEnd() // the client reads nothing meanwhile
		n, err := io.Copy(io.Discard, resp.Body)
		require.Error(t, err, "the connection was cut")
		require.Less(t, n, int64(len(content)))
	})
}

func TestAConnectionServesMoreAfterADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := inMemory(t, 300*time.Millisecond)
		c := g.dial()
		r := bufio.NewReader(c)
		d := digest.FromString("x").String()
		for range 3 {
			fmt.Fprintf(c, "POST /v2/a/blobs/uploads/?digest=%s HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx", d)
			resp, err := http.ReadResponse(r, nil)
			require.NoError(t, err)
			require.Equal(t, http.StatusCreated, resp.StatusCode)
			time.Sleep(500 * time.Millisecond) // longer than any deadline of the request
			fmt.Fprintf(c, "GET /v2/a/blobs/%s HTTP/1.1\r\nHost: x\r\n\r\n", d)
			resp, err = http.ReadResponse(r, nil)
			require.NoError(t, err)
			b, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			require.Equal(t, "x", string(b))
			time.Sleep(500 * time.Millisecond)
		}
	})
}

func TestStallsOverHTTP2(t *testing.T) { synctest.Test(t, testStallsOverHTTP2) }

func testStallsOverHTTP2(t *testing.T) {
	http2 := new(http.Protocols)
	http2.SetUnencryptedHTTP2(true)
	g := inMemoryWith(t, time.Second, http2)
	s := g.http
	content := strings.Repeat("0123456789", 1<<20) // more than the client's flow-control window
	d := g.stored("a", content)
	resp, err := s.Client().Get(s.URL + "/v2/a/blobs/" + d.String())
	require.NoError(t, err)
	require.Equal(t, 2, resp.ProtoMajor)
	g.awaitEnd()
	n, err := io.Copy(io.Discard, resp.Body)
	require.Error(t, err, "the stream was cut")
	require.Less(t, n, int64(len(content)))
	resp.Body.Close()

	body, stalled := io.Pipe()
	defer stalled.Close()
	require.Equal(t, http.StatusRequestTimeout, g.do("POST", "/v2/a/blobs/uploads/?digest="+d.String(), body).StatusCode)

	// Other streams on the connection keep working.
	g.Expect(http.StatusOK, "GET", "/v2/", nil)
}

// An upload cut off by a shutdown or a connection reset gets no response. The log and the metrics
// must not report it as a bad request.
func TestStatusOfAnUploadWithoutAConnection(t *testing.T) {
	g := newRegistry(t)
	location := g.start("a", "")
	for i, err := range []error{&net.OpError{Op: "read", Err: net.ErrClosed}, &net.OpError{Op: "read", Err: syscall.ECONNRESET}} {
		w := registrytest.Record(g.handler, "PATCH", location, io.MultiReader(strings.NewReader("01234"), iotest.ErrReader(err)))
		require.Equal(t, statusClientGone, w.Code)
		require.Equal(t, fmt.Sprintf("0-%d", (i+1)*5-1), g.do("GET", location, nil).Header.Get("Range"))
	}
}

func TestPartialUploadIsStored(t *testing.T) {
	g := newRegistry(t)
	location := g.start("a", "")
	for i, head := range []string{"Content-Length: 1000\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n5\r\n"} {
		c := g.dial()
		fmt.Fprintf(c, "PATCH %s HTTP/1.1\r\nHost: x\r\n%s01234", strings.TrimPrefix(location, g.url), head)
		c.Close()
		want := fmt.Sprintf("0-%d", (i+1)*5-1)
		require.Eventually(t, func() bool { return g.do("GET", location, nil).Header.Get("Range") == want }, 10*time.Second, time.Millisecond)
	}
	g.Expect(http.StatusCreated, "PUT", with(location, "digest", digest.FromString("0123401234").String()), nil)
}

// deadlines records the read deadline that the code under test sets.
type deadlines struct {
	http.ResponseWriter
	read time.Time
}

func (d *deadlines) SetReadDeadline(t time.Time) error { d.read = t; return nil }

// If the registry makes a client wait, that time does not count towards the client's stall timeout.
func TestServerDelayIsNotAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := new(deadlines)
		b := &body{r: strings.NewReader("0123"), control: http.NewResponseController(d), stall: 4 * time.Second, size: -1}
		read := func(after, left time.Duration) {
			t.Helper()
			time.Sleep(after)
			_, err := b.Read(make([]byte, 1))
			require.NoError(t, err)
			require.Equal(t, left, time.Until(d.read))
		}
		read(0, 4*time.Second)
		read(20*time.Second, 24*time.Second)
		read(time.Second, 25*time.Second) // reads buffered data, while the client is still blocked
		read(time.Minute, 34*time.Second)
	})
}
