package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// denylistInterval is the pause between two reads of the denylist in the background.
	denylistInterval = 5 * time.Second
	// denylistTimeout bounds such a read.
	denylistTimeout = 9 * time.Second
	// BlockDelay is the time within which every machine that reaches the storage enforces a block.
	BlockDelay = 2 * denylistInterval
	// CacheDenylistTTL is the age at which CacheDenylist reads the denylist again.
	CacheDenylistTTL = 3 * time.Second
	// cacheDenylistTimeout bounds such a read, for which a pull waits.
	cacheDenylistTimeout = 5 * time.Second
)

// denylistWatch holds the denylist that a Store enforces.
type denylistWatch struct {
	isOn    atomic.Bool
	current atomic.Pointer[denylist.List] // nil until the first read
	last    atomic.Pointer[denylistRead]  // nil until the first attempt

	reading       ctxlock.Mutex
	own, followed listCopy // guarded by reading

	mu       sync.Mutex // guards the sources of current
	stored   []denylist.Entry
	withheld atomic.Pointer[denylist.List] // see WithholdImages
}

// denylistRead describes an attempt to read the denylist.
type denylistRead struct {
	began time.Time
	doubt error // why any image may be blocked, or nil
}

// WatchDenylist keeps Denylist current until stop is called. newContext supplies the context of
// each read.
func (s *Store) WatchDenylist(newContext func(context.Context) context.Context) (stop func()) {
	s.denylist.isOn.Store(true)
	return loop.Start(context.Background(), func(ctx context.Context) {
		for range loop.NowAndEvery(ctx, denylistInterval) {
			_ = s.ReadDenylist(newContext(ctx)) // DenylistProblems reports the error.
		}
	})
}

// Denylist returns the denylist as it was last read. It does no I/O, unless WatchDenylist has not
// reached the storage yet.
func (s *Store) Denylist(ctx context.Context) *denylist.List {
	if s.denylist.isOn.Load() && s.denylist.current.Load() == nil {
		_ = s.ReadDenylist(ctx) // A block never stops other pulls.
	}
	if l := s.denylist.current.Load(); l != nil {
		return l
	}
	return s.denylist.withheld.Load()
}

// CacheDenylist is like Denylist, for the cache, which must know of a block before its image is
// removed. One caller rereads an old list, while the others go on. It fails while the list is
// damaged or access is suspended, but not if the storage is unavailable, because the cache must
// work even without it.
func (s *Store) CacheDenylist(ctx context.Context) (*denylist.List, error) {
	w := &s.denylist
	last := w.last.Load()
	if last == nil {
		w.reading.Lock()
	}
	if last == nil || (time.Since(last.began) >= CacheDenylistTTL && w.reading.TryLock()) {
		if w.last.Load() == last {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cacheDenylistTimeout)
			defer cancel()
			if err := s.refreshDenylist(ctx); err != nil && w.last.Load().doubt == nil {
				s.opt.Logger.Warn("cannot read the list of blocked images; using the last one", "error", err)
			}
		}
		w.reading.Unlock()
	}
	return w.current.Load(), w.last.Load().doubt
}

// ReadDenylist updates Denylist. If a stored list is damaged, it adds the readable entries to the
// known ones, and fails with an error for which kv.IsDamage is true.
func (s *Store) ReadDenylist(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, denylistTimeout)
	defer cancel()
	if err := s.denylist.reading.LockContext(ctx); err != nil {
		return err
	}
	defer s.denylist.reading.Unlock()
	return s.refreshDenylist(kv.AsOf(ctx, time.Now()))
}

// refreshDenylist needs the lock reading.
func (s *Store) refreshDenylist(ctx context.Context) error {
	w := &s.denylist
	read := &denylistRead{began: time.Now()}
	if last := w.last.Load(); last != nil {
		read.doubt = last.doubt
	}
	defer w.last.Store(read)

	ownChanged, err := w.own.read(ctx, s.records, db.BlocksList)
	if kv.IsDamage(err) {
		read.doubt = err
	} else if err != nil {
		return err
	}
	followedChanged, followedErr := w.followed.read(ctx, s.records, db.FollowedBlocksList)
	if ownChanged || followedChanged {
		w.mu.Lock()
		w.stored = slices.Concat(parseBlocks(w.own.live()), followedEntries(parseFollowedBlocks(w.followed.live())))
		w.current.Store(w.withheld.Load().With(w.stored...))
		w.mu.Unlock()
	}
	if err != nil {
		return err
	}
	err = s.records.CheckNotSuspended(ctx)
	if err != nil && !errors.Is(err, store.ErrSuspended) {
		return err
	}
	read.doubt = err
	return followedErr
}

// WithholdImages makes the Store enforce further entries, which it does not store. They replace
// those of an earlier call.
func (s *Store) WithholdImages(entries []denylist.Entry) {
	w := &s.denylist
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(entries) == 0 && w.withheld.Load().IsEmpty() {
		return
	}
	w.withheld.Store(denylist.New(entries...))
	if w.current.Load() != nil {
		w.current.Store(w.withheld.Load().With(w.stored...))
	}
}

// listCopy holds the entries of a stored list, so that damage to the list loses none of them.
type listCopy struct {
	entries  map[string]format.ListEntry // with the tombstones; nil until the first read
	checksum uint64                      // of the list that was last read; 0 if it was damaged
}

// read updates the copy, and reports whether it may have changed.
func (c *listCopy) read(ctx context.Context, records *store.Records, name string) (changed bool, _ error) {
	list, err := records.SalvageList(ctx, name)
	switch {
	case kv.IsUnreadable(err), IsLost(err):
		return c.entries == nil, store.ErrListDamaged
	case err != nil:
		return false, err
	case list.Damaged():
		c.merge(list)
		c.checksum = 0
		return true, store.ErrListDamaged
	case c.entries != nil && list.Empty() && len(c.entries) == 0, c.checksum != 0 && c.checksum == list.Checksum():
		return false, nil
	}
	c.entries = nil
	c.merge(list)
	c.checksum = list.Checksum()
	return true, nil
}

func (c *listCopy) merge(list *store.List) {
	if c.entries == nil {
		c.entries = make(map[string]format.ListEntry)
	}
	for e := range list.WithTombstones() {
		if known, ok := c.entries[e.Name]; !ok || e.Wins(&known) {
			c.entries[e.Name] = e
		}
	}
}

// live returns the entries that are not dropped, in the order of their names.
func (c *listCopy) live() (live []format.ListEntry) {
	for _, name := range slices.Sorted(maps.Keys(c.entries)) {
		if e := c.entries[name]; !e.Dropped() {
			live = append(live, e)
		}
	}
	return live
}

var blocksUnreadable = problem.Define("blocks-unreadable", problem.Critical)

// DenylistProblems reports that the list of blocks is damaged.
func (s *Store) DenylistProblems(ctx context.Context) ([]problem.Problem, error) {
	if err := s.ReadDenylist(ctx); !kv.IsDamage(err) {
		return nil, err
	}
	cause := "The list of blocks is damaged, so a blocked image may be served, and the cache serves nothing."
	if s.denylist.last.Load().doubt == nil {
		cause = "The list of the blocks of followed registries is damaged, so an image that its source blocks may be served."
	}
	return []problem.Problem{blocksUnreadable.New(cause,
		`Run "repair". If the damage stays, run "repair --accept-loss", compare "block list" with the audit log, and repeat the missing blocks.`,
	)}, nil
}
