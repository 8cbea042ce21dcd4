package replicated

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// minFetches and maxFetches bound the size of a fetchWindow, which is the number of chunks that
	// a backfill downloads at once. A chunk has up to 4 MiB.
	minFetches = 3
	maxFetches = 16
	// slowFetch is the threshold for a slow download. A download that takes this long indicates a
	// saturated link or disk.
	slowFetch = time.Second
)

// fetchWindow runs the downloads of a backfill concurrently, and adapts their number to the link. A
// high-latency link needs many concurrent downloads, because each one waits for a round trip. A
// low-bandwidth link needs few, or each would take longer than chunkTimeout. So the window grows
// with each quick download, and shrinks with each slow one.
//
// Only one goroutine may use a fetchWindow.
type fetchWindow struct {
	group         *errgroup.Group
	size, running int
	durations     chan time.Duration // each finished download sends its duration; receiving it frees a place in the window
}

// newFetchWindow returns a window, and a context that ends when a download fails.
func newFetchWindow(ctx context.Context) (*fetchWindow, context.Context) {
	g, ctx := errgroup.WithContext(ctx)
	return &fetchWindow{group: g, size: minFetches, durations: make(chan time.Duration, maxFetches)}, ctx
}

// start waits for room in the window, and then calls the function fetch in a new goroutine.
func (w *fetchWindow) start(fetch func() error) {
	for ; w.running >= w.size; w.running-- {
		if <-w.durations < slowFetch {
			w.size = min(w.size+1, maxFetches)
		} else {
			w.size = max(w.size-1, minFetches)
		}
	}
	w.running++
	w.group.Go(func() error {
		began := time.Now()
		defer func() { w.durations <- time.Since(began) }()
		return fetch()
	})
}

// wait waits for all downloads, and returns the first error.
func (w *fetchWindow) wait() error { return w.group.Wait() }
