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
)

const (
	// silence is how long a request waits for a peer that sends or takes nothing.
	silence = time.Minute
	// headerTimeout is for a handshake, and again for the header of a request.
	headerTimeout = 5 * time.Second
	idleTimeout   = 2 * time.Minute
	// maxStrangers bounds connections that have not proved anything. Another one ends the oldest, which
	// is hardly a member: those are quick.
	maxStrangers   = 256
	maxConnections = 1024
	maxHeader      = 16 << 10 // bytes
)

// Server answers the requests of other members.
type Server struct {
	Secrets *Secrets
	// Self returns what this process says of itself.
	Self func() Greeting
	// Admit decides who may make requests. The peer sees its error. It is called for each request, and
	// each second while one is received.
	Admit   func(Greeting) error
	Handler http.Handler
	Log     *slog.Logger // gets failed handshakes, with level debug

	once  sync.Once
	http  *http.Server
	life  context.Context
	end   context.CancelFunc
	conns connections
}

func (s *Server) init() {
	s.life, s.end = context.WithCancel(context.Background())
	s.conns.members = map[net.Conn]struct{}{}
	s.http = &http.Server{
		Handler:           http.HandlerFunc(s.handle),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ConnState:         s.conns.track,
		BaseContext:       func(net.Listener) context.Context { return s.life },
		ErrorLog:          slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
	}
}

// Serve answers requests until Close, which makes it return nil. It closes the listener.
func (s *Server) Serve(l net.Listener) error {
	s.once.Do(s.init)
	if !s.conns.begin() {
		return l.Close()
	}
	defer s.conns.all.Done()
	s.conns.all.Go(func() { s.conns.follow(s.life, s.Secrets) })
	err := s.http.Serve(tls.NewListener(listener{l}, &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.Secrets.ring.Load().config, nil },
	}))
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Close ends all connections, and waits for the handlers.
func (s *Server) Close() {
	s.once.Do(s.init)
	s.conns.close()
	s.end()
	_ = s.http.Close() // errors of connections that end anyway
	s.conns.all.Wait()
}

func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	self := s.Self()
	self.add(w.Header())
	peer, err := GreetingOf(r.Header)
	if to := r.Header.Get(toHeader); err == nil && to != "" && to != strconv.FormatUint(self.Member, 16) {
		err = errors.New("is another member")
	}
	if err == nil {
		err = s.Admit(peer)
	}
	if err != nil {
		w.Header().Set("Connection", "close") // rather than read the rest
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	if r.Header.Get("Expect") != "" {
		w.WriteHeader(http.StatusContinue) // rather than when the handler reads
	}
	body := &guarded{ReadCloser: r.Body, wait: http.NewResponseController(w).SetReadDeadline, admit: func() error { return s.Admit(peer) }}
	r = r.WithContext(r.Context()) // since the server needs the original body
	r.Body = body
	s.Handler.ServeHTTP(w, r)
}

// guarded is a body that ends when its sender is silent, or not admitted any more.
type guarded struct {
	io.ReadCloser
	wait    func(time.Time) error
	admit   func() error
	checked time.Time
}

func (g *guarded) Read(b []byte) (n int, err error) {
	if now := time.Now(); now.Sub(g.checked) > time.Second {
		if err := errors.Join(g.wait(now.Add(silence)), g.admit()); err != nil {
			return 0, err
		}
		g.checked = now
	}
	if n, err = g.ReadCloser.Read(b); err != nil {
		_ = g.wait(time.Time{}) // the handler may take its time
	}
	return n, err
}

// connections are those of a server.
type connections struct {
	all       sync.WaitGroup // and their listener
	mu        sync.Mutex
	closed    bool
	strangers []net.Conn // the oldest first
	members   map[net.Conn]struct{}
}

// begin reports whether a listener may add connections. If so, it must call all.Done.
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

// track bounds the connections.
func (s *connections) track(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, known := s.members[c]
	if i := slices.Index(s.strangers, c); i >= 0 {
		s.strangers = slices.Delete(s.strangers, i, i+1)
	}
	switch {
	case state == http.StateNew:
		s.all.Add(1)
		if s.strangers = append(s.strangers, c); len(s.strangers) > maxStrangers {
			abort(s.strangers[0])
			s.strangers = slices.Delete(s.strangers, 0, 1)
		}
	case state == http.StateClosed || state == http.StateHijacked:
		delete(s.members, c)
		s.all.Done()
	case !known: // It has made a request.
		if s.members[c] = struct{}{}; len(s.members) > maxConnections {
			abort(c)
		}
	}
}

// follow ends the connections of those who know none of the secrets any more.
func (s *connections) follow(ctx context.Context, keys *Secrets) {
	for r := keys.ring.Load(); ; {
		select {
		case <-ctx.Done():
			return
		case <-r.replaced:
		}
		r = keys.ring.Load()
		s.mu.Lock()
		for _, c := range s.strangers {
			abort(c) // it may have been accepted already
		}
		for c := range s.members {
			if r.verify(c.(*tls.Conn).ConnectionState()) != nil {
				abort(c)
			}
		}
		s.mu.Unlock()
	}
}

// abort ends a connection without waiting for anything.
func abort(c net.Conn) { _ = c.(*tls.Conn).NetConn().Close() }
