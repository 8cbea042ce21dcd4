// Package h2flow gives every HTTP/2 connection a large flow-control window, and bounds the memory
// that these windows use.
//
// An HTTP/2 client can send one window per round trip, so net/http's default of 1 MiB limits a push
// to 25 MiB/s at a round-trip time of 40 ms. A larger window costs memory, because net/http buffers
// up to a full window for each client that sends faster than the handlers read. This package
// therefore counts the bytes that are actually buffered. While their total is above a limit, it
// stops reading from the connections that have unread data. Further data then waits in the kernel
// and in the client, as it does with HTTP/1.1.
//
// A paused connection also delays its other requests (head-of-line blocking). Connections without
// unread request bodies are never paused.
package h2flow

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
)

const (
	// window is the flow-control window of each connection and stream, in bytes. net/http documents
	// a limit of 4 MiB but accepts more, which TestEveryConnectionHasALargeWindow verifies.
	window = 16 << 20
	// initialWindow is the window before the server's first WINDOW_UPDATE frame.
	initialWindow = 65535
	// bufferLimit is how many bytes of request bodies all connections together may buffer before
	// connections are paused.
	bufferLimit = 32 << 20

	// largeFrame and smallFrame are the two limits on the size of incoming frames. Large frames
	// need less CPU time, but each connection keeps a buffer for the largest frame that it has
	// read. At most largeFrameConnections TLS connections therefore get the large limit.
	largeFrame            = 256 << 10
	smallFrame            = 16 << 10
	largeFrameConnections = 64

	// protocolTLS is the name of HTTP/2 in a TLS handshake.
	protocolTLS = "h2"

	// prefaceTimeout limits the wait for the client preface where net/http sets no limit, as in
	// early releases of Go 1.26 (go.dev/issue/80205).
	prefaceTimeout = 10 * time.Second
)

// Serve is like server.Serve, but gives HTTP/2 connections large windows with bounded memory.
// server.Protocols must be set, and may allow unencrypted HTTP/2 only if the listener has no TLS.
// Serve sets server.HTTP2 or server.TLSNextProto.
func Serve(server *http.Server, listener net.Listener) error {
	return serve(server, listener, &budget{limit: memory.Scale(bufferLimit)})
}

func serve(server *http.Server, listener net.Listener, buffers *budget) error {
	if server.Protocols.UnencryptedHTTP2() {
		server.HTTP2 = settings(smallFrame)
		return server.Serve(plainListener{listener, buffers})
	}
	shutdown, beginShutdown := context.WithCancel(context.Background())
	server.RegisterOnShutdown(beginShutdown)
	largeFrames := semaphore.NewWeighted(largeFrameConnections)
	server.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
		protocolTLS: func(_ *http.Server, c *tls.Conn, requests http.Handler) {
			frameSize := smallFrame
			if largeFrames.TryAcquire(1) {
				defer largeFrames.Release(1)
				frameSize = largeFrame
			}
			serveConn(shutdown, innerServer(server, requests, frameSize), newPrefaceConn(c, buffers))
		},
	}
	return server.Serve(listener)
}

func settings(frameSize int) *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxReceiveBufferPerConnection: window,
		MaxReceiveBufferPerStream:     window,
		MaxReadFrameSize:              frameSize,
	}
}

// innerServer returns a server for the plaintext of one TLS connection. The outer server cannot
// serve it, because Go 1.26 accepts a wrapped connection only for unencrypted HTTP/2. The handler
// that TLSNextProto provides restores Request.TLS.
func innerServer(outer *http.Server, requests http.Handler, frameSize int) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           requests,
		Protocols:         protocols,
		HTTP2:             settings(frameSize),
		ReadTimeout:       outer.ReadTimeout,
		ReadHeaderTimeout: outer.ReadHeaderTimeout,
		WriteTimeout:      outer.WriteTimeout,
		IdleTimeout:       outer.IdleTimeout,
		MaxHeaderBytes:    outer.MaxHeaderBytes,
		ConnContext:       outer.ConnContext,
		ErrorLog:          outer.ErrorLog,
	}
}

// serveConn serves one connection until it is closed. When shutdown ends, the server closes the
// connection gracefully.
func serveConn(shutdown context.Context, server *http.Server, c *prefaceConn) {
	_ = c.SetReadDeadline(time.Now().Add(prefaceTimeout))
	open, markClosed := context.WithCancel(context.Background())
	defer markClosed()
	server.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			markClosed()
		}
	}
	_ = server.Serve(&singleListener{conn: c}) // The connection outlives the listener.
	select {
	case <-open.Done():
	case <-shutdown.Done():
		_ = server.Shutdown(open) // It fails only if the connection is already closed.
	}
}

// singleListener yields one connection, and is then closed.
type singleListener struct {
	conn       net.Conn
	isAccepted bool
}

func (l *singleListener) Accept() (net.Conn, error) {
	if l.isAccepted {
		return nil, net.ErrClosed
	}
	l.isAccepted = true
	return l.conn, nil
}

func (l *singleListener) Addr() net.Addr { return l.conn.LocalAddr() }

func (l *singleListener) Close() error { return nil }
