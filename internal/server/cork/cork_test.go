package cork

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"
)

type countingListener struct {
	net.Listener
	writes *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return countingConn{c, l.writes}, err
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	if len(p) > 0 {
		c.writes.Add(1)
	}
	return c.Conn.Write(p)
}

func newServer(t *testing.T, handler http.HandlerFunc) (_ *httptest.Server, writes *atomic.Int64) {
	t.Helper()
	writes = new(atomic.Int64)
	server := httptest.NewUnstartedServer(Handler(handler))
	corkable := Listener(countingListener{server.Listener, writes}).(listener)
	server.Listener = corkable
	server.Config.ConnContext = Attach
	t.Cleanup(func() {
		server.Close()
		assert.True(t, corkable.slots.TryAcquire(maxCorked), "a connection has stayed corked")
	})
	return server, writes
}

func get(server *httptest.Server, query int) ([]byte, error) {
	resp, err := server.Client().Get(fmt.Sprint(server.URL, "?", query))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

func TestWritesOfAnySizeArriveInOrder(t *testing.T) {
	content := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	for _, start := range []func(*httptest.Server){(*httptest.Server).Start, (*httptest.Server).StartTLS} {
		server, _ := newServer(t, func(w http.ResponseWriter, r *http.Request) {
			seed, _ := strconv.ParseUint(r.URL.RawQuery, 10, 64)
			random := rand.New(rand.NewPCG(seed, 1))
			for rest := bytes.NewBuffer(content); rest.Len() > 0; {
				_, _ = w.Write(rest.Next(random.IntN(1 << random.IntN(19))))
			}
		})
		start(server)
		var clients sync.WaitGroup
		for seed := range 16 {
			clients.Go(func() {
				got, err := get(server, seed)
				assert.NoError(t, err)
				assert.True(t, bytes.Equal(content, got), "seed %d", seed)
			})
		}
		clients.Wait()
	}
}

// The small buffers of the socket cut writes in the collected bytes and after them.
func TestPartialWritesAreContinued(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer client.Close()
	server, err := listener.Accept()
	require.NoError(t, err)
	require.NoError(t, server.(*net.TCPConn).SetWriteBuffer(32<<10))
	c := &conn{Conn: server, slots: semaphore.NewWeighted(1)}
	content := make([]byte, 8<<20)
	source := rand.NewChaCha8([32]byte{})
	_, _ = source.Read(content)
	go func() {
		defer server.Close()
		random := rand.New(source)
		for rest := bytes.NewBuffer(content); rest.Len() > 0; {
			isCorked := random.IntN(4) > 0 && c.cork()
			for range random.IntN(12) {
				part := rest.Next(random.IntN(1 << (12 + random.IntN(7))))
				n, err := c.Write(part)
				assert.NoError(t, err)
				assert.Len(t, part, n)
			}
			if isCorked {
				assert.NoError(t, c.uncork())
			}
		}
	}()
	got, err := io.ReadAll(client)
	require.NoError(t, err)
	require.True(t, bytes.Equal(content, got))
}

func TestSmallResponseTakesOneWriteWhileBuffersLast(t *testing.T) {
	server, writes := newServer(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "50000")
		_, _ = w.Write(make([]byte, 50000))
	})
	slots := server.Listener.(listener).slots
	server.StartTLS()
	countWrites := func() int64 {
		_, err := get(server, 0)
		require.NoError(t, err)
		return writes.Swap(0)
	}
	countWrites() // The first request includes the handshake.
	require.EqualValues(t, 1, countWrites())

	require.NoError(t, slots.Acquire(t.Context(), maxCorked))
	defer slots.Release(maxCorked)
	require.Greater(t, countWrites(), int64(3))
}

func TestNothingFollowsAFailedWrite(t *testing.T) {
	server, _ := newServer(t, func(w http.ResponseWriter, _ *http.Request) {
		control := http.NewResponseController(w)
		w.Header().Set("Content-Length", "20000")
		assert.NoError(t, control.Flush())
		assert.NoError(t, control.SetWriteDeadline(time.Unix(1, 0)))
		_, err := w.Write(make([]byte, 10000))
		assert.ErrorIs(t, err, os.ErrDeadlineExceeded)
		_ = control.SetWriteDeadline(time.Time{})
		_, err = w.Write(make([]byte, 10000))
		assert.ErrorIs(t, err, net.ErrClosed)
	})
	server.Start()
	got, err := get(server, 0)
	require.Error(t, err)
	require.Empty(t, got)
}

// tls.Conn.Close writes an alert. If that waited, each stalled client would delay a shutdown.
func TestAlertDoesNotWaitForAStalledClient(t *testing.T) {
	server, client := net.Pipe()
	defer client.Close()
	require.NoError(t, server.SetDeadline(time.Now().Add(30*time.Second)))
	c := &conn{Conn: server, slots: semaphore.NewWeighted(1)}
	require.True(t, c.cork())
	_, err := io.WriteString(c, "-body,")
	require.NoError(t, err)
	go func() {
		_ = c.uncork()
		_ = c.Close()
	}()
	_, err = client.Read(make([]byte, 1))
	require.NoError(t, err)

	_, err = io.WriteString(c, "alert")
	require.NoError(t, err)
	_, err = c.Write(make([]byte, maxPart))
	require.ErrorIs(t, err, io.ErrShortWrite)
	rest, err := io.ReadAll(client)
	require.NoError(t, err)
	require.Equal(t, "body,alert", string(rest))
}
