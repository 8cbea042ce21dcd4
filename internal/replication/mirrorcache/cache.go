package mirrorcache

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Options limit how much mirrored content is kept, and for how long. The zero value keeps
// everything.
type Options struct {
	// Space limits the total bytes of the mirrored repositories, counting shared layers once. Zero
	// means no limit.
	Space int64
	// Keep returns how long an image of a repository stays after its last pull. If the function is
	// nil or returns 0, images stay as long as there is space.
	Keep func(repository string) time.Duration
	// Has reports whether a repository is mirrored. If Has is nil, all repositories are mirrored.
	// Images in a repository that is not mirrored are never evicted, because they could not be
	// fetched again. The answer for a repository must never change.
	Has func(repository string) bool
	// Listed holds the images of mirror.images, under their stored names. They are never evicted.
	// Each has a digest or, failing that, a tag.
	Listed []images.ImageRef
	// Disk measures the disk. If it is nil, the cache ignores the free disk space.
	Disk func() Disk
	// IsOnlyWriter means that nothing but the cache adds images to the storage.
	IsOnlyWriter bool
	// IsPaused reports whether Keep is suspended, because the clock may be wrong. It may be nil.
	IsPaused func(context.Context) bool
}

// Cache keeps mirrored images within their space limit by least-recently-used (LRU) eviction. An
// image is evicted with its signatures and with the layers that no other image needs. Pushed,
// running, and listed images are never evicted.
//
// Any number of registries may run a Cache on the same storage. They share the list of cached
// content (db.MirroredList). To reserve space, a registry first adds the manifest or blob to the
// list, and then reads the list to check the limit. Concurrent reservations therefore cannot all
// miss each other: the registry that reads last sees all of them.
//
// The methods of a nil Cache do nothing.
type Cache struct {
	collector *gc.Collector
	store     *images.Store
	records   *store.Records
	limits    Options
	totals    *db.Ledgers   // counts only the repositories that are mirrored
	evicting  ctxlock.Mutex // held during an eviction
	storing   ctxlock.Mutex // held during storePulls
	// candidates holds the least recently pulled manifests that the last eviction did not reach,
	// oldest first. A full cache evicts at each miss, and would otherwise sort all images each
	// time. It is guarded by evicting.
	candidates []format.ListEntry

	mu sync.Mutex
	// pulls buffers the pull times that are not stored yet. Its keys are the manifests' entry names
	// in db.MirroredList.
	pulls  map[string]format.Timestamp
	pulled chan struct{} // wakes the goroutine that stores the pulls

	used, removed atomic.Int64 // the values of Stats.Bytes and Stats.Removed
	lastOversized atomic.Pointer[oversized]
	disk          diskState
	surveys       surveys
}

// New returns a Cache. It does no I/O.
func New(s *images.Store, opt Options) *Cache {
	return &Cache{
		collector: gc.New(s, gc.Options{}), store: s, records: s.Records(), limits: opt, totals: db.NewLedgers(s.Records(), opt.Has),
		evicting: ctxlock.New(), storing: ctxlock.New(), pulls: make(map[string]format.Timestamp), pulled: make(chan struct{}, 1),
		disk: diskState{wake: make(chan struct{}, 1), admitted: make(map[string]Part)}, surveys: surveys{lock: ctxlock.New()},
	}
}

// Part is a manifest or a blob of a mirrored image.
type Part struct {
	Repository string
	Digest     digest.Digest
	Size       int64 // in bytes; negative if unknown
	Manifest   bool
	// Received returns how many bytes of a blob are stored so far. It may be nil.
	Received func() int64
	// Image holds the blobs that a client needs together with this blob. It may be nil.
	Image Sizes
}

// missing returns how many bytes are not stored yet, or 0 if the size is unknown.
func (p *Part) missing() int64 {
	if p.Received == nil {
		return max(p.Size, 0)
	}
	return max(p.Size-p.Received(), 0)
}

func (p *Part) item() db.QuotaItem {
	kind := db.ItemBlob
	if p.Manifest {
		kind = db.ItemManifest
	}
	return db.QuotaItem{Kind: kind, Repository: p.Repository, Digest: p.Digest, Size: max(p.Size, 0)}
}

// ErrNoSpace means that a manifest or blob does not fit into the cache, and that nothing can be
// evicted to make room. Clients can still get the content from the upstream registry.
var ErrNoSpace = errors.New("the mirror has no space for the image")

// errSpaceUsed wraps ErrNoSpace. It is returned when the cache is full of recently pulled images.
var errSpaceUsed = fmt.Errorf("%w: running images, mirror.images, and images pulled in the last few minutes use up mirror.space", ErrNoSpace)

// reserveTime limits how long Reserve makes a client wait for an eviction to free space. If the
// time runs out, the reservation fails, but the space freed so far is available to the next client.
const reserveTime = 5 * time.Second

// Reserve makes room for a manifest or blob that is about to be fetched, or fails with ErrNoSpace.
// After a successful call, the caller must call Keep if it has stored the content, and Release
// otherwise.
func (c *Cache) Reserve(ctx context.Context, p Part) error {
	if c == nil {
		return nil
	}
	err := c.CheckFits(ctx, p)
	if image, isMisfit := errors.AsType[*misfit](err); isMisfit {
		err = c.addIfFree(ctx, p, image)
	} else if err == nil {
		err = c.addAndShrink(ctx, p)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", p.Digest, err)
	}
	if !p.Manifest {
		c.admit(p)
	}
	return nil
}

// CheckFits fails with ErrNoSpace if no eviction should be tried for a manifest or blob. It
// reserves nothing.
func (c *Cache) CheckFits(ctx context.Context, p Part) error {
	if c == nil {
		return nil
	}
	c.noteIfOversized(p)
	if c.isOversized(p) {
		return fmt.Errorf("%w: it has %d bytes, and mirror.space is %d", ErrNoSpace, p.Size, c.limits.Space)
	}
	if err := c.checkDisk(ctx, p); err != nil {
		return err
	}
	if c.limits.Space == 0 || p.Manifest {
		return nil
	}
	// Cache a layer only if a stored manifest refers to it. If none does, the manifest presumably
	// did not fit into the cache, and the layer alone would waste space.
	parent, err := c.store.Parent(ctx, p.Repository, p.Digest)
	if err != nil {
		return err
	}
	if parent == "" {
		return errSpaceUsed
	}
	return c.checkImage(ctx, p)
}

// addAndShrink lists a manifest or blob, and evicts images to make room for it.
func (c *Cache) addAndShrink(ctx context.Context, p Part) error {
	err := c.add(ctx, p)
	if err == nil && c.limits.Space > 0 {
		wait, cancel := context.WithTimeoutCause(ctx, reserveTime, errSpaceUsed)
		defer cancel()
		if err = c.shrink(wait); err != nil && wait.Err() != nil {
			err = context.Cause(wait)
		}
	}
	if err != nil {
		c.Release(ctx, p)
	}
	return err
}

func (c *Cache) add(ctx context.Context, p Part) error {
	item := p.item()
	e := format.Add(item.Entry(), c.records.Now())
	e.Size = uint64(item.Size)
	return c.records.Append(ctx, db.MirroredList, e)
}

// Keep records that a manifest or blob was stored. Its size counts towards the cache's limit until
// it is removed.
func (c *Cache) Keep(ctx context.Context, p Part) {
	if c != nil {
		c.dismiss(p)
		c.forgetOversized(p)
		c.noteIfOversized(p) // Reserve may not have known the size.
		c.account(p, c.add(ctx, p))
	}
}

// Release gives back the space that Reserve set aside for a manifest or blob that was not stored
// after all.
func (c *Cache) Release(ctx context.Context, p Part) {
	if c == nil {
		return
	}
	c.dismiss(p)
	ctx, cancel := c.store.Detach(ctx)
	defer cancel()
	item, ts := p.item(), c.records.Now()
	_, is, err := c.isMirrored(ctx, &item)
	if err == nil && !is {
		// The content is not stored, so remove its entry from the list of cached content. The
		// failed fetch alone would not prove that, because another registry may have fetched the
		// same content, or a deleted copy may still take up space.
		err = c.records.Append(ctx, db.MirroredList, format.Drop(item.Entry(), ts))
	}
	c.account(p, err)
}

// account logs err, if it is not nil, as a failure to update the list of cached content
// (db.MirroredList). The failure needs no other handling, because Cache.compare corrects that list
// daily.
func (c *Cache) account(p Part, err error) {
	if err != nil {
		c.store.Logger().Debug("cannot update the list of mirrored content; its size may be wrong for up to a day", "repository", p.Repository, "digest", p.Digest, "error", err)
	}
}

// Mirrored returns the total bytes of mirrored content, counting shared layers once.
func (c *Cache) Mirrored(ctx context.Context) (int64, error) {
	used, err := db.NewLedgers(c.records, nil).Used(ctx, db.MirroredList)
	return used.Bytes, err
}

func (c *Cache) has(repository string) bool { return c.limits.Has == nil || c.limits.Has(repository) }

// size returns the total bytes of the mirrored repositories, which is what Options.Space limits. It
// also saves the value for Stats.
func (c *Cache) size(ctx context.Context) (int64, error) {
	used, err := c.totals.Used(ctx, db.MirroredList)
	if err == nil {
		c.used.Store(used.Bytes)
	}
	return used.Bytes, err
}

// Stats describes how full a cache is.
type Stats struct {
	Bytes   int64 // the size of the cache, as last measured by this process
	Space   int64 // the limit on Bytes (Options.Space); 0 means no limit
	Removed int64 // images that this process has removed
	// ManagesDisk means that a nearly full disk is normal: the cache is the only writer, and its
	// eviction has not failed for five minutes to restore the free space.
	ManagesDisk bool
}

// Measure is like Stats, but first measures the size.
func (c *Cache) Measure(ctx context.Context) (Stats, error) {
	_, err := c.size(ctx)
	return c.Stats(), err
}

// Stats reports how full the cache is.
func (c *Cache) Stats() Stats {
	if c == nil {
		return Stats{}
	}
	return Stats{Bytes: c.used.Load(), Space: c.limits.Space, Removed: c.removed.Load(), ManagesDisk: c.managesDisk()}
}
