package h2flow

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// testServer is a server that speaks HTTP/2, with or without TLS.
type testServer struct {
	*http.Server
	addr string
	tls  *tls.Config // for clients; nil without TLS
}

// forEachProtocol runs a test with TLS and without.
func forEachProtocol(t *testing.T, test func(t *testing.T, start func(*budget, http.HandlerFunc) testServer)) {
	certified := httptest.NewUnstartedServer(nil)
	certified.EnableHTTP2 = true
	certified.StartTLS()
	certified.Close()
	for _, name := range []string{"TLS", "h2c"} {
		t.Run(name, func(t *testing.T) {
			test(t, func(b *budget, h http.HandlerFunc) testServer {
				listener, err := net.Listen("tcp4", "127.0.0.1:0")
				require.NoError(t, err)
				s := testServer{Server: &http.Server{Handler: h, Protocols: new(http.Protocols)}, addr: listener.Addr().String()}
				s.Protocols.SetHTTP2(name == "TLS")
				s.Protocols.SetUnencryptedHTTP2(name == "h2c")
				if name == "TLS" {
					listener, s.tls = tls.NewListener(listener, certified.TLS), certified.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
					s.tls.NextProtos = []string{protocolTLS}
				}
				go func() { _ = serve(s.Server, listener, b) }()
				t.Cleanup(func() { s.Close() })
				return s
			})
		})
	}
}

// post sends a request on a new connection, which stays open, and returns the response.
func (s testServer) post(body []byte) (string, error) {
	url := "http://" + s.addr
	if s.tls != nil {
		url = "https://" + s.addr
	}
	client := http.Client{Transport: &http.Transport{Protocols: s.Protocols, TLSClientConfig: s.tls.Clone()}, Timeout: time.Minute}
	resp, err := client.Post(url, "application/octet-stream", bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return string(text), err
}

// grantedWindow opens a connection, and returns its flow-control window in bytes.
func (s testServer) grantedWindow(t *testing.T) int {
	c, err := net.Dial("tcp", s.addr)
	require.NoError(t, err)
	if s.tls != nil {
		conf := s.tls.Clone()
		conf.ServerName = "127.0.0.1"
		c = tls.Client(c, conf)
	}
	t.Cleanup(func() { c.Close() })
	require.NoError(t, c.SetDeadline(time.Now().Add(time.Minute)))
	const typeSettings = 4
	_, err = fmt.Fprintf(c, "%s%s", clientPreface, frame(typeSettings, 0, nil))
	require.NoError(t, err)
	for {
		var header [headerSize]byte
		_, err := io.ReadFull(c, header[:])
		require.NoError(t, err)
		payload := make([]byte, binary.BigEndian.Uint32(header[:])>>8)
		_, err = io.ReadFull(c, payload)
		require.NoError(t, err)
		if header[3] == typeWindowUpdate {
			return initialWindow + int(binary.BigEndian.Uint32(payload))
		}
	}
}

func TestEveryConnectionHasALargeWindow(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, start func(*budget, http.HandlerFunc) testServer) {
		s := start(&budget{}, http.NotFound)
		for range largeFrameConnections + 1 {
			require.Equal(t, window, s.grantedWindow(t))
		}
	})
}

// While handlers are not yet reading their request bodies, the buffered bodies stay within the
// budget and do not block other connections. The bodies later arrive completely.
func TestUnreadBodiesAreBounded(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, start func(*budget, http.HandlerFunc) testServer) {
		const clients, size = 4, 2 << 20
		b := &budget{limit: 1 << 20}
		proceed := make(chan struct{})
		s := start(b, func(w http.ResponseWriter, r *http.Request) {
			if r.ContentLength == size {
				<-proceed
				assert.LessOrEqual(t, b.used.Load(), b.limit+clients*(allowance+largeFrame))
			}
			n, _ := io.Copy(io.Discard, r.Body)
			fmt.Fprint(w, n)
		})
		push := func(size int) {
			answer, err := s.post(make([]byte, size))
			assert.NoError(t, err)
			assert.Equal(t, fmt.Sprint(size), answer)
		}
		var pushes sync.WaitGroup
		for range clients {
			pushes.Go(func() { push(size) })
		}
		require.Eventually(t, func() bool { return b.used.Load() > b.limit-largeFrame }, time.Minute, time.Millisecond)
		push(window + size)
		close(proceed)
		pushes.Wait()
		require.NoError(t, s.Close())
		require.Eventually(t, func() bool { return b.used.Load() == 0 }, time.Minute, time.Millisecond)
	})
}

func TestDiscardedBodyIsReleased(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, start func(*budget, http.HandlerFunc) testServer) {
		b := &budget{limit: 1 << 20}
		s := start(b, func(http.ResponseWriter, *http.Request) {
			assert.Eventually(t, func() bool { return b.used.Load() > b.limit-largeFrame }, time.Minute, time.Millisecond)
		})
		_, err := s.post(make([]byte, 4<<20))
		require.NoError(t, err)
		require.Eventually(t, func() bool { return b.used.Load() < allowance }, time.Minute, time.Millisecond)
	})
}

// Handlers see the TLS state, and a graceful shutdown waits for them.
func TestTLSStateAndShutdown(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, start func(*budget, http.HandlerFunc) testServer) {
		shuttingDown, stopped := make(chan struct{}), make(chan error)
		servers := make(chan *http.Server, 1)
		s := start(&budget{}, func(w http.ResponseWriter, r *http.Request) {
			server := <-servers
			server.RegisterOnShutdown(func() { close(shuttingDown) })
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				stopped <- server.Shutdown(ctx)
			}()
			<-shuttingDown
			fmt.Fprint(w, r.Proto, " ", r.TLS != nil && r.TLS.HandshakeComplete)
		})
		servers <- s.Server
		answer, err := s.post(nil)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint("HTTP/2.0 ", s.tls != nil), answer)
		require.NoError(t, <-stopped)
	})
}
