package server

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// minUnlinkedInterval is the shortest time between two searches for unlinked files that pushes
// cause.
const minUnlinkedInterval = time.Second

// unlinked tracks whether data files were removed while the registry has them open.
type unlinked struct {
	exist atomic.Bool

	searching sync.Mutex
	next      time.Time // when the result is outdated
}

// findUnlinked returns the data files that were removed, and remembers whether there are any.
func (s *Server) findUnlinked() []string {
	files := s.storage.UnlinkedFiles()
	s.unlinked.exist.Store(len(files) > 0)
	return files
}

// hasDataFiles is a check that refuses pushes into removed files, which the next restart would
// lose. A cluster accepts them, because the other machines have replicas.
func (s *Server) hasDataFiles(r *http.Request) *api.Problem {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || s.storage.Cluster != nil {
		return nil
	}
	if x := exchangeOf(r); x == nil || x.repository == "" {
		return nil // A login stores nothing.
	}
	u := &s.unlinked
	// One request searches, and the others use the previous result.
	if u.searching.TryLock() {
		if began := time.Now(); began.After(u.next) {
			s.findUnlinked()
			u.next = time.Now().Add(max(minUnlinkedInterval, 100*time.Since(began)))
		}
		u.searching.Unlock()
	}
	if u.exist.Load() {
		return api.Unavailable(`changes are refused, because data files of the registry were removed: see "status"`, nil)
	}
	return nil
}
