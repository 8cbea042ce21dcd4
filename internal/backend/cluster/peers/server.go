package peers

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/serverlog"
)

const (
	// stallTimeout is how long a request waits for a peer that neither sends nor receives.
	stallTimeout = time.Minute
	// headerTimeout bounds the TLS handshake. The same timeout applies again to reading the header
	// of a request.
	headerTimeout = 5 * time.Second
	idleTimeout   = 2 * time.Minute
	// maxUnauthenticated bounds the connections that have not made a request yet. At the limit, a
	// new connection evicts the oldest such connection. The evicted connection is unlikely to
	// belong to a member, because members authenticate quickly.
	maxUnauthenticated = 256
	maxConnections     = 1024
	maxHeader          = 16 << 10 // maximum size of the HTTP header of a request or response, in bytes
)

// Server serves the requests of other members.
type Server struct {
	Secrets *Secrets
	// Self returns the Greeting that identifies this process in each response.
	Self func() Greeting
	// Admit authorizes a peer. If it returns an error, the peer sees the error's text. Admit is
	// called for each request, and once a second while a request body is being read.
	Admit   func(Greeting) error
	Handler http.Handler
	Log     *slog.Logger // logs failed handshakes at the debug level

	once   sync.Once
	http   *http.Server
	ctx    context.Context
	cancel context.CancelFunc
	conns  connections
}

func (s *Server) init() {
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.conns.members = map[net.Conn]struct{}{}
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.handle),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ConnState:         s.conns.track,
		BaseContext:       func(net.Listener) context.Context { return s.ctx },
		ErrorLog:          serverlog.New(s.Log),
	}
}

// Serve serves requests until Close is called, and then returns nil. It closes the listener.
func (s *Server) Serve(l net.Listener) error {
	s.once.Do(s.init)
	if !s.conns.begin() {
		return l.Close()
	}
	defer s.conns.all.Done()
	// Load the credentials here, before accepting connections. If the goroutine of closeRevoked
	// loaded them, it could start after a change of the secrets and miss that change. Connections
	// that were accepted with the revoked secret would then stay open.
	creds := s.Secrets.creds.Load()
	s.conns.all.Go(func() { s.conns.closeRevoked(s.ctx, s.Secrets, creds) })
	err := s.http.Serve(tls.NewListener(listener{l}, &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.Secrets.creds.Load().config, nil },
	}))
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Close closes all connections, and waits for the handlers to return.
func (s *Server) Close() {
	s.once.Do(s.init)
	s.conns.close()
	s.cancel()
	_ = s.http.Close() // Errors from closing connections do not matter.
	s.conns.all.Wait()
}

func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	self := s.Self()
	self.add(w.Header())
	peer, err := GreetingOf(r.Header)
	if to := r.Header.Get(toHeader); err == nil && to != "" && to != strconv.FormatUint(self.Member, 16) {
		err = errors.New("a different member is running at this address")
	}
	if err == nil {
		err = s.Admit(peer)
	}
	if err != nil {
		if r.ContentLength != 0 {
			w.Header().Set("Connection", "close") // Close the connection instead of reading the rest of the body.
		}
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	if r.Header.Get("Expect") != "" {
		w.WriteHeader(http.StatusContinue) // Send this now; net/http would wait until the handler reads the body.
	}
	body := &guarded{ReadCloser: r.Body, wait: http.NewResponseController(w).SetReadDeadline, admit: func() error { return s.Admit(peer) }}
	r = r.WithContext(r.Context()) // Copy the request before replacing its body, because net/http needs the original.
	r.Body = body
	s.Handler.ServeHTTP(w, r)
}

// guarded is a request body whose reads fail when the sender stalls, or when Server.Admit starts to
// refuse the sender.
type guarded struct {
	io.ReadCloser
	wait    func(time.Time) error
	admit   func() error
	checked time.Time
}

func (g *guarded) Read(b []byte) (n int, err error) {
	if now := time.Now(); now.Sub(g.checked) > time.Second {
		if err := errors.Join(g.wait(now.Add(stallTimeout)), g.admit()); err != nil {
			return 0, err
		}
		g.checked = now
	}
	if n, err = g.ReadCloser.Read(b); err != nil {
		_ = g.wait(time.Time{}) // Clear the deadline, because the handler may run long after the body has ended.
	}
	return n, err
}

// connections tracks the connections of a server.
type connections struct {
	all             sync.WaitGroup // tracks the open connections and listeners
	mu              sync.Mutex
	closed          bool
	unauthenticated []net.Conn // connections that have not made a request yet, oldest first
	members         map[net.Conn]struct{}
}

// begin registers a listener, unless the server is closed. If it returns true, the caller must call
// s.all.Done.
func (s *connections) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.all.Add(1)
	}
	return !s.closed
}

func (s *connections) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

// track enforces the connection limits. It is the ConnState hook of the HTTP server.
func (s *connections) track(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, known := s.members[c]
	if i := slices.Index(s.unauthenticated, c); i >= 0 {
		s.unauthenticated = slices.Delete(s.unauthenticated, i, i+1)
	}
	switch {
	case state == http.StateNew:
		s.all.Add(1)
		s.unauthenticated = append(s.unauthenticated, c)
		if len(s.unauthenticated) > maxUnauthenticated {
			abort(s.unauthenticated[0])
			s.unauthenticated = slices.Delete(s.unauthenticated, 0, 1)
		}
	case state == http.StateClosed || state == http.StateHijacked:
		delete(s.members, c)
		s.all.Done()
	case !known: // The connection has made its first request, so it is authenticated.
		s.members[c] = struct{}{}
		if len(s.members) > maxConnections {
			abort(c)
		}
	}
}

// closeRevoked waits for changes of the secrets, and closes the connections of peers that know none
// of the new secrets.
func (s *connections) closeRevoked(ctx context.Context, secrets *Secrets, creds *tlsCredentials) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-creds.replaced:
		}
		creds = secrets.creds.Load()
		s.mu.Lock()
		for _, c := range s.unauthenticated {
			// Close the connection, because its handshake may have used the old secrets.
			abort(c)
		}
		for c := range s.members {
			if creds.verify(c.(*tls.Conn).ConnectionState()) != nil {
				abort(c)
			}
		}
		s.mu.Unlock()
	}
}

// abort closes a connection without sending a TLS alert, which could block.
func abort(c net.Conn) { _ = c.(*tls.Conn).NetConn().Close() }
