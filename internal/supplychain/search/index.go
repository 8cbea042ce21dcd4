package search

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Options configure an Index. The zero value of each field selects its default.
type Options struct {
	// Memory is the maximum number of bytes that the search index uses for packages and findings.
	// Default: 512 MiB. An index that has reached the limit omits further package lists, and is
	// rebuilt after an hour to drop obsolete entries.
	Memory int
	// Wait is how long a query waits for the update of the index. Default: 10 seconds.
	Wait time.Duration
	// Held returns the images whose pulls wait for a scan, and Mirrored reports whether a
	// repository belongs to the cache. Both only affect the order of Due. By default, no image is
	// held or cached.
	Held     func(context.Context) (map[DueImage]bool, error)
	Mirrored func(repository string) bool
	// Handouts gives separate scanners different images. If it is nil, Due has a fixed order.
	Handouts *Handouts
}

const (
	rebuildInterval = time.Hour
	// updateTimeout limits the duration of one update of the search index. After a timeout, the
	// next update continues with the remaining repositories.
	updateTimeout = time.Hour
	// listBatch is the number of repositories whose lists of manifests, tags, and scans are read
	// with one storage request.
	listBatch = 32
)

// Index answers queries about all images of a registry. It is safe for concurrent use.
type Index struct {
	opt     Options
	images  *images.Store
	scans   *scans.Store
	changes *images.Fingerprinter
	records *store.Records
	now     func() time.Time

	unindexed memo.Cache[images.ImageRef, *manifest] // see inventory

	ctx  context.Context // ends when the Index is closed
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu           sync.Mutex
	dictionary   *dictionary
	built        time.Time // when the dictionary was created
	isFilled     bool      // an update has ended since then
	repositories map[string]entry
	updates      int       // the number of updates that have started
	ended        int       // the number of updates that have ended
	endedAt      time.Time // when the last update ended
	// running is closed when the current update ends, and next is closed when the update queued
	// after it ends. Each is nil if there is no such update.
	running, next chan struct{}
}

// entry is an indexed repository.
type entry struct {
	*repository
	// verified is the sequence number (see Index.updates) of the last update that has indexed the
	// repository or found it unchanged.
	verified int
}

// New returns an empty Index of the images in s. It does no I/O. The caller must call Close.
func New(s *images.Store, opt Options) *Index {
	opt.Memory, opt.Wait = cmp.Or(opt.Memory, 512<<20), cmp.Or(opt.Wait, 10*time.Second)
	if opt.Held == nil {
		opt.Held = func(context.Context) (map[DueImage]bool, error) { return nil, nil }
	}
	if opt.Mirrored == nil {
		opt.Mirrored = func(string) bool { return false }
	}
	x := &Index{opt: opt, images: s, scans: scans.New(s), changes: s.NewFingerprinter(db.ScansList), records: s.Records(), now: s.Now}
	x.unindexed.Capacity = maxUnindexed
	x.ctx, x.stop = context.WithCancel(context.Background())
	return x
}

// Close stops a running update.
func (x *Index) Close() {
	x.mu.Lock()
	x.stop()
	x.mu.Unlock()
	x.wg.Wait()
}

// view is the part of the search index that one caller may see. It never changes.
type view struct {
	repositories []*repository // sorted by name
	terms        []term
	visible      int // the number of repositories, including those that are not indexed yet
	pending      int // the number of repositories that are not indexed yet or may be outdated
}

// view updates the search index, and returns the repositories for which visible returns true.
func (x *Index) view(ctx context.Context, visible func(repository string) bool) (*view, error) {
	names, err := x.catalog(ctx)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !visible(name) })
	if len(names) == 0 {
		return &view{}, nil
	}
	done, oldest := x.requestUpdate()
	wait, interactive := ctx.Value(interactiveKey{}).(time.Duration)
	timeout := time.NewTimer(cmp.Or(wait, x.opt.Wait))
	defer timeout.Stop()
	select {
	case <-done:
	case <-timeout.C:
		if interactive {
			oldest = x.recentUpdate(oldest)
		}
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	v := &view{visible: len(names)}
	for _, name := range names {
		e, ok := x.repositories[name]
		if ok {
			v.repositories = append(v.repositories, e.repository)
		}
		if !ok || e.verified < oldest {
			v.pending++
		}
	}
	if x.dictionary != nil {
		v.terms = x.dictionary.all()
	}
	return v, nil
}

type interactiveKey struct{}

// Interactive returns a context for a query that a person is waiting for. Such a query waits at
// most the given time for the search index to be updated, instead of Options.Wait.
//
// If the wait times out, the query accepts the previous update as current, provided that it ended
// within the last minute. Without this tolerance, a registry whose updates always outlast the wait
// would mark every answer as incomplete.
func Interactive(ctx context.Context, wait time.Duration) context.Context {
	return context.WithValue(ctx, interactiveKey{}, wait)
}

// recentUpdate returns the sequence number of the oldest update whose results an interactive query
// accepts as current. running is the number of the update that was in progress when the query
// began. That update is always accepted. The last finished update is accepted too, if it ended
// within the last minute.
func (x *Index) recentUpdate(running int) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.now().Sub(x.endedAt) < time.Minute {
		return min(x.ended, running)
	}
	return running
}

func (x *Index) catalog(ctx context.Context) ([]string, error) {
	list, err := x.records.List(ctx, db.CatalogList)
	names, _ := list.Names("", list.Len())
	return names, err
}

// requestUpdate starts an update of the search index. If an update is already running, it queues
// one more update, which concurrent callers share. done is closed when the started or queued update
// has ended. running is the sequence number of the update that is now in progress.
func (x *Index) requestUpdate() (done <-chan struct{}, running int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.next == nil {
		x.next = make(chan struct{})
	}
	done = x.next
	if x.running == nil {
		x.startUpdate()
	}
	return done, x.updates
}

// startUpdate starts the requested update. The caller holds x.mu.
func (x *Index) startUpdate() {
	if x.ctx.Err() != nil {
		close(x.next)
		x.next = nil
		return
	}
	x.running, x.next = x.next, nil
	x.updates++
	if x.dictionary == nil || x.dictionary.isFull() && x.now().Sub(x.built) > rebuildInterval {
		x.dictionary = newDictionary(x.opt.Memory)
		x.built = x.now()
		x.isFilled = false
		x.repositories = make(map[string]entry)
	}
	u := &update{Index: x, number: x.updates, dictionary: x.dictionary}
	x.wg.Go(func() {
		ctx, cancel := context.WithTimeout(x.ctx, updateTimeout)
		defer cancel()
		if err := u.run(ctx); err != nil && x.ctx.Err() == nil {
			x.images.Logger().Warn("cannot update the search index completely; the next search will try again", "error", err)
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		x.ended++
		x.isFilled = true
		x.endedAt = x.now()
		close(x.running)
		x.running = nil
		if x.next != nil {
			x.startUpdate()
		}
	})
}

// update is one run that brings the search index up to date for all repositories. Only one update
// runs at a time.
type update struct {
	*Index
	number     int
	dictionary *dictionary
}

// run brings the search index up to date for all repositories. If one repository cannot be indexed,
// run continues with the others, and returns the first error.
func (u *update) run(ctx context.Context) error {
	names, err := u.catalog(ctx)
	if err != nil {
		return err
	}
	u.mu.Lock()
	maps.DeleteFunc(u.repositories, func(name string, _ entry) bool { _, exists := slices.BinarySearch(names, name); return !exists })
	u.mu.Unlock()
	var first error
	for batch := range slices.Chunk(names, listBatch) {
		changed, err := u.findChanged(ctx, batch)
		if err != nil {
			return err
		}
		all, err := u.changes.Lists(ctx, changed)
		if err != nil {
			return err
		}
		for i, l := range all {
			first = cmp.Or(first, u.reindex(ctx, changed[i], lists{manifests: l[0], tags: l[1], scans: l[2]}))
		}
	}
	return first
}

// findChanged returns those of the given repositories that must be indexed again. For each
// unchanged repository, it records that this update has found the indexed data to be current.
func (u *update) findChanged(ctx context.Context, names []string) (changed []string, err error) {
	current, err := u.changes.Fingerprints(ctx, names)
	if err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, c := range current {
		if r := u.repositories[c.Name].repository; r != nil && r.isCurrent(c.Fingerprint, u.now()) {
			u.repositories[c.Name] = entry{r, u.number}
		} else {
			changed = append(changed, c.Name)
		}
	}
	return changed, nil
}

func (u *update) reindex(ctx context.Context, name string, l lists) error {
	u.mu.Lock()
	old := cmp.Or(u.repositories[name].repository, new(repository))
	u.mu.Unlock()
	r, err := u.readRepository(ctx, name, l, old)
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.repositories[name] = entry{r, u.number}
	return nil
}
