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
	"io"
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
	// read. At most largeFrameConnections connections therefore get the large limit.
	largeFrame            = 256 << 10
	smallFrame            = 16 << 10
	largeFrameConnections = 64

	clientPreface  = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	prefaceTimeout = 10 * time.Second
)

// These are the keys in http.Server.TLSNextProto for HTTP/2 with TLS and without TLS.
const (
	protocolTLS   = "h2"
	protocolPlain = "unencrypted_http2"
)

type protocolHandler = func(*http.Server, *tls.Conn, http.Handler)

// Serve is like server.Serve, but gives HTTP/2 connections large windows with bounded memory. It
// sets server.BaseContext.
func Serve(server *http.Server, listener net.Listener) error {
	return serve(server, listener, &budget{limit: memory.Scale(bufferLimit)})
}

func serve(server *http.Server, listener net.Listener, buffers *budget) error {
	// Wrap net/http's HTTP/2 handlers from within BaseContext. That is the right moment, because
	// http.Server.Serve calls BaseContext after it has installed these handlers, and before it
	// accepts the first connection. If the handlers are missing, connections keep the default
	// flow-control window.
	server.BaseContext = func(net.Listener) context.Context {
		if next := server.TLSNextProto[protocolPlain]; next != nil {
			h := &handler{next: next, buffers: buffers, largeFrames: semaphore.NewWeighted(largeFrameConnections)}
			server.TLSNextProto[protocolTLS], server.TLSNextProto[protocolPlain] = h.serveTLS, h.servePlain
		}
		return context.Background()
	}
	return server.Serve(listener)
}

// handler wraps each HTTP/2 connection to track its buffered bytes, and passes it on to net/http.
// Even a TLS connection goes to net/http's handler for unencrypted HTTP/2, because only that
// handler accepts a wrapped connection.
type handler struct {
	next        protocolHandler
	buffers     *budget
	largeFrames *semaphore.Weighted
}

// carrier wraps a net.Conn so that it can be passed inside the *tls.Conn parameter of a
// protocolHandler. The handler unwraps it by calling UnencryptedNetConn. net/http uses the same
// technique to pass unencrypted connections to golang.org/x/net/http2.
type carrier struct{ net.Conn }

func (c carrier) UnencryptedNetConn() net.Conn { return c.Conn }

func (h *handler) servePlain(server *http.Server, c *tls.Conn, requests http.Handler) {
	plain, ok := c.NetConn().(interface{ UnencryptedNetConn() net.Conn })
	if !ok {
		h.next(server, c, requests)
		return
	}
	h.serveFrames(server, newConn(plain.UnencryptedNetConn(), h.buffers), requests)
}

func (h *handler) serveTLS(server *http.Server, c *tls.Conn, requests http.Handler) {
	// Read the HTTP/2 client preface here, because the next handler expects that it has already
	// been read.
	var preface [len(clientPreface)]byte
	_ = c.SetReadDeadline(time.Now().Add(prefaceTimeout))
	if _, err := io.ReadFull(c, preface[:]); err != nil || string(preface[:]) != clientPreface {
		return // net/http closes the connection
	}
	_ = c.SetReadDeadline(time.Time{})
	h.serveFrames(server, tlsConn{newConn(c, h.buffers), c.ConnectionState()}, requests)
}

// tlsConn is a conn that also reports its TLS state, including any client certificates. net/http
// uses that state to fill http.Request.TLS.
type tlsConn struct {
	*conn
	state tls.ConnectionState
}

func (c tlsConn) ConnectionState() tls.ConnectionState { return c.state }

func (h *handler) serveFrames(server *http.Server, c net.Conn, requests http.Handler) {
	defer c.Close()
	frame := smallFrame
	if h.largeFrames.TryAcquire(1) {
		defer h.largeFrames.Release(1)
		frame = largeFrame
	}
	// net/http has no per-connection settings, but its handler reads the settings from the
	// http.Server that is passed to it. So pass a separate http.Server for this connection.
	h.next(&http.Server{
		ReadTimeout:       server.ReadTimeout,
		ReadHeaderTimeout: server.ReadHeaderTimeout,
		WriteTimeout:      server.WriteTimeout,
		IdleTimeout:       server.IdleTimeout,
		MaxHeaderBytes:    server.MaxHeaderBytes,
		ConnState:         server.ConnState,
		ErrorLog:          server.ErrorLog,
		HTTP2: &http.HTTP2Config{
			MaxReceiveBufferPerConnection: window,
			MaxReceiveBufferPerStream:     window,
			MaxReadFrameSize:              frame,
		},
	}, tls.Client(carrier{c}, nil), requests)
}
