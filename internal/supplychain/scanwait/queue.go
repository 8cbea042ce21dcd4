package scanwait

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

const (
	// MaxHold is how long after its arrival a pull may be held. containerd gives up after 30 s.
	MaxHold = 25 * time.Second
	// MaxHeld limits the held pulls of pushed images. Those of cached images have the same limit,
	// but count separately, because anybody may cause them.
	MaxHeld = 2000
	// maxPlatforms limits the images that one pull waits for at a time.
	maxPlatforms = 64

	// One loop looks for the results of all held pulls. Its pause grows with the number of images,
	// which limits its share of the storage's time.
	minWatchPause      = 100 * time.Millisecond
	watchPausePerImage = time.Millisecond
	// A held pull is also judged again periodically, because an exception, a reload, or a deletion
	// can end its wait too.
	minRecheckPause     = 5 * time.Second
	recheckPausePerPull = 10 * time.Millisecond

	storageTimeout = 5 * time.Second
)

// Options configure a Queue.
type Options struct {
	// Mirrored reports whether a repository belongs to the cache. It may be nil.
	Mirrored func(repository string) bool
	// ReadOnly keeps the Queue from writing to the storage.
	ReadOnly bool
}

// Queue holds the pulls of one process. It is safe for concurrent use.
type Queue struct {
	// Handouts orders the urgent images. The list of due images must share it.
	Handouts search.Handouts

	opt    Options
	images *images.Store
	scans  *scans.Store

	stopped   chan struct{}
	stop      func()
	added     loop.Signal // a pull is held
	published loop.Signal // this process has stored urgent images

	mu         sync.Mutex
	held       map[bool]map[*heldPull]struct{} // by heldPull.isCached
	lastAsked  time.Time                       // the last known request of a scanner
	lastStored time.Time                       // the last known content of activityName
}

type heldPull struct {
	Pull
	isCached bool
	scanned  chan struct{} // gets a value once one of the images has a result
}

// Pull describes a pull that lacks only scans.
type Pull struct {
	Repository string          // the stored name
	Unscanned  []digest.Digest // the platforms that were never scanned
	Arrived    time.Time
}

// New returns an empty Queue. It does no I/O. Held pulls learn of their scans only while Run runs.
func New(store *images.Store, opt Options) *Queue {
	if opt.Mirrored == nil {
		opt.Mirrored = func(string) bool { return false }
	}
	q := &Queue{opt: opt, images: store, scans: scans.New(store), stopped: make(chan struct{})}
	q.held = map[bool]map[*heldPull]struct{}{false: {}, true: {}}
	q.stop = sync.OnceFunc(func() { close(q.stopped) })
	return q
}

// Stop ends all current and future waits, so that they do not delay a shutdown.
func (q *Queue) Stop() { q.stop() }

// Hold waits until a pull should be judged again, and then returns true. It returns false if the
// pull must be refused now: no scanner is active, too many pulls are held, MaxHold has passed, the
// Queue is stopped, or ctx has ended.
func (q *Queue) Hold(ctx context.Context, p Pull) bool {
	ctx, cancel := context.WithDeadline(ctx, p.Arrived.Add(MaxHold))
	defer cancel()
	if ctx.Err() != nil || !q.isScannerActive(ctx) {
		return false
	}
	p.Unscanned = p.Unscanned[:min(len(p.Unscanned), maxPlatforms)]
	h := &heldPull{Pull: p, isCached: q.opt.Mirrored(p.Repository), scanned: make(chan struct{}, 1)}
	count, ok := q.add(h)
	if !ok {
		return false
	}
	defer q.remove(h)
	select {
	case <-h.scanned:
	case <-time.After(max(minRecheckPause, time.Duration(count)*recheckPausePerPull)):
	case <-q.stopped:
		return false
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// add registers a pull if there is room, and returns the number of all held pulls.
func (q *Queue) add(h *heldPull) (count int, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.held[h.isCached]) >= MaxHeld {
		return 0, false
	}
	q.held[h.isCached][h] = struct{}{}
	q.added.Notify()
	return len(q.held[false]) + len(q.held[true]), true
}

func (q *Queue) remove(h *heldPull) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.held[h.isCached], h)
}

func (q *Queue) heldPulls() []*heldPull {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.AppendSeq(slices.Collect(maps.Keys(q.held[false])), maps.Keys(q.held[true]))
}

// Run serves the held pulls until ctx ends. It does no work while there are none.
func (q *Queue) Run(ctx context.Context) {
	for ctx.Err() == nil {
		added := q.added.Next()
		if held := q.heldPulls(); len(held) > 0 {
			count := q.serve(ctx, held)
			_ = sleep.For(ctx, max(minWatchPause, time.Duration(count)*watchPausePerImage))
			continue
		}
		select {
		case <-added:
		case <-ctx.Done():
		}
	}
}

// serve wakes the pulls whose images have a result, and makes the other images urgent. It returns
// the number of images. Errors need no report, because each pull's next check meets them too.
func (q *Queue) serve(ctx context.Context, held []*heldPull) int {
	ctx, cancel := context.WithTimeout(kv.AsOf(ctx, time.Now()), storageTimeout)
	defer cancel()
	waiting := make(map[string]map[digest.Digest][]*heldPull)
	for _, h := range held {
		if waiting[h.Repository] == nil {
			waiting[h.Repository] = make(map[digest.Digest][]*heldPull)
		}
		for _, d := range h.Unscanned {
			waiting[h.Repository][d] = append(waiting[h.Repository][d], h)
		}
	}
	var urgent []urgentImage
	count := 0
	for repository, pulls := range waiting {
		count += len(pulls)
		digests := slices.Collect(maps.Keys(pulls))
		results, err := q.scans.Results(ctx, repository, digests...)
		if err != nil {
			continue
		}
		for i, d := range digests {
			if isUnscanned(results[i]) {
				newest := slices.MaxFunc(pulls[d], func(a, b *heldPull) int { return a.Arrived.Compare(b.Arrived) })
				urgent = append(urgent, urgentImage{Repository: repository, Digest: d, Pulled: newest.Arrived.Unix(), IsCached: newest.isCached})
				continue
			}
			for _, h := range pulls[d] {
				h.wake()
			}
		}
	}
	if err := q.publish(ctx, urgent); err != nil {
		q.images.Logger().Debug("cannot store the urgent images; will try again", "error", err)
	}
	return count
}

func (h *heldPull) wake() { loop.Wake(h.scanned) }

func isUnscanned(r scans.Result) bool { return r.Summary == nil && r.Failure == nil && !r.IsDamaged }
