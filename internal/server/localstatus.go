package server

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"crypto/tls"
	"encoding/json"
	"net"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/status"
)

// ReadStatusKey returns the password for LocalStatusPath, which the running registry has written to
// its data directory dir.
func ReadStatusKey(dir string) (string, error) {
	key, err := datadir.StatusKey.Read(dir)
	return string(key), err
}

// writeStatusKey generates a new secret for LocalStatusPath.
func (s *Server) writeStatusKey() {
	if s.dir.Path == "" {
		return
	}
	s.statusKey = rand.Text()
	if err := s.dir.Write(datadir.StatusKey, []byte(s.statusKey)); err != nil {
		s.log.Warn("cannot store a key in the data directory: status needs a URL and a login", "error", err)
	}
}

// listenLocally serves LocalStatusPath and the health checks on a loopback port if http.addr
// requires a client certificate, which local commands lack. It returns the address, or "".
func (s *Server) listenLocally() string {
	if s.tls == nil || s.tls.Config.ClientAuth != tls.RequireAnyClientCert && s.tls.Config.ClientAuth != tls.RequireAndVerifyClientCert {
		return ""
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.log.Warn("cannot listen on loopback: status needs a URL and a client certificate", "error", err)
		return ""
	}
	mux := http.NewServeMux()
	for _, path := range append([]string{observe.LocalStatusPath}, observe.HealthPaths...) {
		mux.Handle(path, s.http.Handler)
	}
	s.local = &http.Server{Handler: mux, ReadTimeout: headerTimeout, IdleTimeout: headerTimeout, ErrorLog: s.http.ErrorLog}
	go func() { _ = s.local.Serve(ln) }() // The registry can serve its clients without this port.
	return ln.Addr().String()
}

// localStatus is the handler for LocalStatusPath.
type localStatus struct {
	key   string // "" refuses every client
	check func(context.Context) problem.Status
}

func (l *localStatus) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	_, password, _ := r.BasicAuth()
	if l.key == "" || subtle.ConstantTimeCompare([]byte(password), []byte(l.key)) != 1 {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(l.check(r.Context())) // The client notices a truncated response.
}

func (s *Server) serveLocalStatus(w http.ResponseWriter, r *http.Request) {
	(&localStatus{key: s.statusKey, check: s.monitor.Check}).ServeHTTP(w, r)
}

// blockedStatus returns the handler for LocalStatusPath while an error blocks the startup. The
// handler reports that error as the registry's only problem.
func (s *Server) blockedStatus(reason string, err error) http.Handler {
	p := status.Unavailable.New(reason+": "+err.Error(),
		"Remove the cause of the error, and the registry starts on its own. If you change its configuration or environment, restart it.")
	status := problem.NewStatus([]problem.Problem{p}, []problem.Machine{{Version: s.settings.Version}})
	return &localStatus{key: s.statusKey, check: func(context.Context) problem.Status { return status }}
}
