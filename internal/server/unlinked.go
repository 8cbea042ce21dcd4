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
func (h *host) findUnlinked() []string {
	files := h.storage.UnlinkedFiles()
	h.unlinked.exist.Store(len(files) > 0)
	return files
}

// hasUnlinked reports whether the last search has found removed data files.
func (h *host) hasUnlinked() bool { return h.unlinked.exist.Load() }

// hasDataFiles is a check that refuses pushes into removed files, which the next restart would
// lose. A cluster accepts them, because the other machines have replicas.
func (h *host) hasDataFiles(r *http.Request) *api.Problem {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || h.storage.Cluster != nil {
		return nil
	}
	if x := exchangeOf(r); x == nil || x.repository == "" {
		return nil // A login stores nothing.
	}
	u := &h.unlinked
	// One request searches, and the others use the previous result.
	if u.searching.TryLock() {
		if began := time.Now(); began.After(u.next) {
			h.findUnlinked()
			u.next = time.Now().Add(max(minUnlinkedInterval, 100*time.Since(began)))
		}
		u.searching.Unlock()
	}
	if u.exist.Load() {
		return api.Unavailable(`changes are refused, because data files of the registry were removed: see "status"`, nil)
	}
	return nil
}
