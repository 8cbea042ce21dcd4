package gc

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// CacheOptions say how much of what is mirrored is kept, and for how long. The zero value
// keeps everything.
type CacheOptions struct {
	// Space bounds the bytes of all that Has, shared layers once; 0: no bound.
	Space int64
	// Keep returns how long an image of a repository stays after its last pull; 0, or a
	// nil Keep: as long as there is space.
	Keep func(repository string) time.Duration
	// Has reports whether a repository is mirrored; nil: all are. The images of others
	// stay, since they could not be fetched again.
	Has func(repository string) bool
	// Lacks returns how many bytes should be freed on the disk, so that pushes have
	// space; nil: none.
	Lacks func() int64
}

// Cache keeps the images that are mirrored from other registries within their space. The
// image that was pulled least recently goes first, with its signatures and with the layers
// that no other image needs. Pushed images never go.
//
// Any number of registries may do this with the same storage. They share a list of what is
// mirrored (db.MirroredList), and each adds a thing before it fetches it: so of several that
// do that at the same time, at least the last sees all others.
//
// The methods of a nil Cache do nothing.
type Cache struct {
	*Collector
	limits CacheOptions
	turn   chan struct{} // holds a token while something is removed

	mu     sync.Mutex
	pulls  map[string]format.Timestamp // of manifests that were pulled, by their entries
	pulled chan struct{}               // wakes the one who stores them

	used, removed atomic.Int64 // see Stats
	lacking       atomic.Int64 // bytes on the disk, when that was looked at last
}

// NewCache returns a Cache. It sends nothing.
func NewCache(c *Collector, opt CacheOptions) *Cache {
	return &Cache{Collector: c, limits: opt, turn: make(chan struct{}, 1), pulls: make(map[string]format.Timestamp), pulled: make(chan struct{}, 1)}
}

// Part is a manifest or a blob of a mirrored image.
type Part struct {
	Repository string
	Digest     digest.Digest
	Size       int64 // in bytes; less than 0: unknown
	Manifest   bool
}

func (p *Part) item() db.QuotaItem {
	kind := db.ItemBlob
	if p.Manifest {
		kind = db.ItemManifest
	}
	return db.QuotaItem{Kind: kind, Repository: p.Repository, Digest: p.Digest, Size: max(p.Size, 0)}
}

// ErrNoSpace means that there is no space for something that is mirrored, and nothing can
// go for it. Clients can still have it from its registry.
var ErrNoSpace = errors.New("no space for it among the mirrored images")

// errSpaceUsed is ErrNoSpace while the images that were pulled last take all of it.
var errSpaceUsed = fmt.Errorf("%w: those pulled in the last minutes use up mirror.space", ErrNoSpace)

// reserveTime bounds how long a client waits while others' images are removed. The next
// one finds more space.
const reserveTime = 5 * time.Second

// Reserve makes room for something that is about to be fetched. It fails with ErrNoSpace.
// Keep or Release must follow.
func (c *Cache) Reserve(ctx context.Context, p Part) error {
	if c == nil {
		return nil
	}
	if c.limits.Space > 0 && p.Size > c.limits.Space {
		return fmt.Errorf("%s: %w: it has %d bytes, and mirror.space is %d", p.Digest, ErrNoSpace, p.Size, c.limits.Space)
	}
	if c.lacking.Load() > 0 {
		return fmt.Errorf("%s: %w: the disk is nearly full", p.Digest, ErrNoSpace)
	}
	if c.limits.Space > 0 && !p.Manifest {
		// A layer whose manifest found no space would only be in the way.
		u, err := c.ManifestUses(ctx, p.Repository, p.Digest)
		if err == nil && u.Current == "" {
			err = errSpaceUsed
		}
		if err != nil {
			return fmt.Errorf("%s: %w", p.Digest, err)
		}
	}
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
		return fmt.Errorf("%s: %w", p.Digest, err)
	}
	return nil
}

func (c *Cache) add(ctx context.Context, p Part) error {
	item := p.item()
	e := format.Add(item.Entry(), c.records.Now())
	e.Size = uint64(item.Size)
	return c.records.Append(ctx, db.MirroredList, e)
}

// Keep says that something is here now. It counts until it is removed.
func (c *Cache) Keep(ctx context.Context, p Part) {
	if c != nil {
		c.account(p, c.add(ctx, p))
	}
}

// Release says that something has not come.
func (c *Cache) Release(ctx context.Context, p Part) {
	if c == nil {
		return
	}
	ctx, cancel := c.Detach(ctx)
	defer cancel()
	item, ts := p.item(), c.records.Now()
	_, is, err := c.isMirrored(ctx, &item)
	if err == nil && !is { // otherwise another registry has fetched it, or it was deleted and still needs its space
		err = c.records.Append(ctx, db.MirroredList, format.Drop(item.Entry(), ts))
	}
	c.account(p, err)
}

// account logs an error: the next comparison of the list corrects it.
func (c *Cache) account(p Part, err error) {
	if err != nil {
		c.opt.Logger.Debug("the list of what is mirrored is wrong for a day", "repository", p.Repository, "digest", p.Digest, "error", err)
	}
}

// Mirrored returns how many bytes all that is mirrored has, shared layers counted once.
func (s *Collector) Mirrored(ctx context.Context) (int64, error) {
	return s.mirrored(ctx, func(string) bool { return true })
}

// mirrored is Mirrored for some repositories.
func (s *Collector) mirrored(ctx context.Context, has func(repository string) bool) (int64, error) {
	list, err := s.records.List(ctx, db.MirroredList)
	if err != nil {
		return 0, err
	}
	// All repositories that have a thing stand together.
	last, size, sum := "", uint64(0), uint64(0)
	for e := range list.All() {
		key := db.CountKey(e.Name)
		if key != last {
			last, size = key, 0
		}
		if e.Size > size && has(e.Name[len(key):]) {
			sum += e.Size - size
			size = e.Size
		}
	}
	return int64(sum), nil
}

func (c *Cache) has(repository string) bool { return c.limits.Has == nil || c.limits.Has(repository) }

// size returns how many bytes count, which Stats remembers.
func (c *Cache) size(ctx context.Context) (int64, error) {
	bytes, err := c.mirrored(ctx, c.has)
	if err == nil {
		c.used.Store(bytes)
	}
	return bytes, err
}

// CacheStats say how full a cache is.
type CacheStats struct {
	Bytes   int64 // when this process has looked last
	Space   int64 // 0: no bound
	Removed int64 // images that this process has removed
}

// Stats says how full the cache is.
func (c *Cache) Stats() CacheStats {
	if c == nil {
		return CacheStats{}
	}
	return CacheStats{Bytes: c.used.Load(), Space: c.limits.Space, Removed: c.removed.Load()}
}
