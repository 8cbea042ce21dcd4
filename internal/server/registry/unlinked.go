package registry

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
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

// FindUnlinked returns the data files that were removed, and remembers whether there are any.
func (h *Registry) FindUnlinked() []string {
	files := h.Storage.UnlinkedFiles()
	h.unlinked.exist.Store(len(files) > 0)
	return files
}

// HasUnlinked reports whether the last search has found removed data files.
func (h *Registry) HasUnlinked() bool { return h.unlinked.exist.Load() }

// hasDataFiles is a check that refuses pushes into removed files, which the next restart would
// lose. A cluster accepts them, because the other machines have replicas.
func (h *Registry) hasDataFiles(r *http.Request) *api.Problem {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || h.Storage.Cluster != nil {
		return nil
	}
	if x := observe.ExchangeOf(r); x == nil || x.Repository == "" {
		return nil // A login stores nothing.
	}
	u := &h.unlinked
	// One request searches, and the others use the previous result.
	if u.searching.TryLock() {
		if began := time.Now(); began.After(u.next) {
			h.FindUnlinked()
			u.next = time.Now().Add(max(minUnlinkedInterval, 100*time.Since(began)))
		}
		u.searching.Unlock()
	}
	if u.exist.Load() {
		return api.Unavailable(`changes are refused, because data files of the registry were removed: see "status"`, nil)
	}
	return nil
}
