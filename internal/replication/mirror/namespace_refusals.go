package mirror

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var namespaceRefused = problem.Define("mirror-namespace-refused", problem.Notice)

// namespaceNoticeTTL is how long the notice stays after the last refusal.
const namespaceNoticeTTL = 24 * time.Hour

// namespaceRefusals tracks the requests for other registries, after which containerd silently
// pulls from those registries. The zero value is ready to use.
type namespaceRefusals struct {
	mu    sync.Mutex
	count int
	name  string // the ns of the last refusal
	last  time.Time
	// hasServed is true once a request has named the upstream. The refusals then come from clients
	// that try this cache for every registry, and are intended.
	hasServed bool
}

func (r *namespaceRefusals) served() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hasServed = true
}

func (r *namespaceRefusals) refused(ns string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.count++
	r.name = clip.Line(ns, 100)
	r.last = time.Now()
}

// NamespaceNotices reports that a proxy has refused every request that named a registry.
func (m *Mirror) NamespaceNotices(context.Context) ([]problem.Problem, error) {
	r := &m.namespaces
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.hasServed || time.Since(r.last) > namespaceNoticeTTL {
		return nil, nil
	}
	return []problem.Problem{namespaceRefused.New(
		fmt.Sprintf("Requests that got 404 because they named another registry than the upstream, most recently %q, so that containerd bypasses the cache: %d.", r.name, r.count),
		"If the upstream mirrors that registry, add its name to proxy.aliases, and restart. Otherwise, this notice ends a day after the last such request.")}, nil
}
