package server

import (
	"cmp"
	"context"
	"encoding/json"
	"expvar"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
)

// debugServer serves http.debug.addr: health, metrics, and profiles. It exposes internals of the
// process, so it has its own address.
type debugServer struct {
	http     *http.Server
	listener net.Listener
}

// debugStorageTimeout limits how long /debug/health waits for the storage.
const debugStorageTimeout = 5 * time.Second

// newDebugServer listens on http.debug.addr, or returns nil if that key is not set. Its handlers
// work only once the startup has finished.
func (s *Server) newDebugServer() (*debugServer, error) {
	c := s.config
	if c.HTTP.Debug.Addr == "" {
		return nil, nil
	}
	mux := http.NewServeMux()
	for _, path := range observe.HealthPaths {
		mux.Handle(path, ready.Handler(func(ctx context.Context) ready.Condition { return s.ready.Condition(ctx) }))
	}
	mux.HandleFunc("/debug/health", func(w http.ResponseWriter, r *http.Request) {
		failing := s.ready.HealthErrors(r.Context())
		if failing == nil {
			failing = make(map[string]string)
		}
		ctx, cancel := context.WithTimeout(r.Context(), debugStorageTimeout)
		defer cancel()
		if err := s.registry.Images.Check(ctx); err != nil {
			failing["storage"] = err.Error()
		}
		status := http.StatusOK
		if len(failing) > 0 {
			status = http.StatusServiceUnavailable
		}
		// List the unreachable groups in the response without changing the HTTP status, because the
		// registry still works if only a minority of the groups is unreachable.
		for _, g := range s.storage.MissingGroups() {
			failing[fmt.Sprintf("group %d", g)] = "no reachable node has it"
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(failing)
	})
	mux.HandleFunc("/debug/pprof/", onlyToLoopback(pprof.Index))
	mux.HandleFunc("/debug/pprof/cmdline", onlyToLoopback(pprof.Cmdline))
	mux.HandleFunc("/debug/pprof/profile", onlyToLoopback(pprof.Profile))
	mux.HandleFunc("/debug/pprof/symbol", onlyToLoopback(pprof.Symbol))
	mux.HandleFunc("/debug/pprof/trace", onlyToLoopback(pprof.Trace))
	mux.Handle("/debug/vars", expvar.Handler())
	if p := c.HTTP.Debug.Prometheus; p.Enabled {
		path := literal(cmp.Or(p.Path, "/metrics"))
		if strings.HasSuffix(p.Path, "/") {
			path += "/" // Match the whole subtree.
		}
		if _, taken := mux.Handler(&http.Request{Method: http.MethodGet, URL: &url.URL{Path: path}}); taken == path {
			return nil, fmt.Errorf("http.debug.prometheus.path: %s is already in use; choose another path, such as /metrics", p.Path)
		}
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) { s.monitor.Metrics.Handler().ServeHTTP(w, r) })
	}
	ln, err := net.Listen("tcp", c.HTTP.Debug.Addr)
	if err != nil {
		return nil, fmt.Errorf("http.debug.addr: cannot listen on %s: %w", c.HTTP.Debug.Addr, err)
	}
	s.log.Info("serving health, metrics, and profiles", "address", ln.Addr().String())
	guarded := ready.Gate(mux, newHostGuard(s.settings, ln.Addr(), s.log).check)
	return &debugServer{http: &http.Server{Handler: guarded, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout}, listener: ln}, nil
}

// onlyToLoopback refuses the clients of other machines. The debug address is often open to a whole
// network for its metrics, but profiles reveal the process's internals, and cost CPU time.
func onlyToLoopback(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		client, _ := netip.ParseAddrPort(r.RemoteAddr) // An invalid address is not loopback.
		if !client.Addr().IsLoopback() {
			http.Error(w, "profiles are served only to loopback; connect to 127.0.0.1, or forward the port", http.StatusForbidden)
			return
		}
		next(w, r)
	}
}

func (d *debugServer) serve() error { return d.http.Serve(d.listener) }

func (d *debugServer) close() error {
	err := d.http.Close()
	_ = d.listener.Close() // Already closed if serve was called.
	return err
}
