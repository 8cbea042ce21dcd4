package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"golang.org/x/sync/semaphore"
)

// An HTTP/2 client can send one flow-control window per round trip, so net/http's
// default of 1 MiB limits a push to 25 MiB/s at 40 ms. But the window is also a buffer
// in this process, which the client fills whenever it outruns the disk. So only a few
// connections at a time get a large window, and the rest get smaller ones.
//
// HTTP/1.1 has neither problem, because the kernel sizes and limits its buffers. The
// TLS handshake therefore prefers it, see applicationProtocols.

// windowTiers lists the window sizes in bytes, and how many connections at a time
// can have each. They add up to 96 MiB. net/http documents a limit of 4 MiB but accepts
// more, which TestHTTP2WindowsAreBounded verifies.
var windowTiers = []struct{ window, connections int }{
	{16 << 20, 4},
	{1 << 20, 32},
}

const (
	// minWindow is the window of all further connections. It is the protocol's initial
	// window, which clients may use before they have seen the server's settings.
	minWindow = 64 << 10
	// minFrameSize is the smallest limit on frames that the protocol allows.
	minFrameSize = 16 << 10
)

// windowPool assigns flow-control windows to connections.
type windowPool []*semaphore.Weighted // the free connections of each of windowTiers

func newWindowPool() (p windowPool) {
	for _, tier := range windowTiers {
		p = append(p, semaphore.NewWeighted(int64(tier.connections)))
	}
	return p
}

// acquire returns the largest available window. It never waits.
func (p windowPool) acquire() (window int, release func()) {
	for i, free := range p {
		if free.TryAcquire(1) {
			return windowTiers[i].window, func() { free.Release(1) }
		}
	}
	return minWindow, func() {}
}

// serveHTTP is server.Serve with a flow-control window for each HTTP/2 connection from
// a windowPool. It sets server.BaseContext.
func serveHTTP(server *http.Server, listener net.Listener) error {
	windows := newWindowPool()
	// net/http has no setting per connection, but its HTTP/2 handlers read their settings
	// from the server that they are passed. Serve installs these handlers, with and
	// without TLS, before it calls BaseContext and accepts the first connection.
	server.BaseContext = func(net.Listener) context.Context {
		for protocol, serve := range server.TLSNextProto {
			server.TLSNextProto[protocol] = func(server *http.Server, conn *tls.Conn, handler http.Handler) {
				window, release := windows.acquire()
				defer release()
				serve(withWindow(server, window), conn, handler)
			}
		}
		return context.Background()
	}
	return server.Serve(listener)
}

// withWindow returns the settings of server that apply to an HTTP/2 connection, with a
// window of the given size in bytes.
func withWindow(server *http.Server, window int) *http.Server {
	return &http.Server{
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
			// Each connection also keeps a buffer for the largest frame that it has read.
			MaxReadFrameSize: max(window/16, minFrameSize),
		},
	}
}
