package mirrorcache

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

const (
	// An image that lacks less than 1/smallShare of Options.Space is assumed to fit, because a
	// survey reads all protected images. If that is wrong, the image evicts less than this share.
	smallShare = 100
	// surveyTime limits how long a survey delays a client, and surveyTTL how long it is reused.
	surveyTime = time.Second
	surveyTTL  = 5 * time.Second
	// maxStatedSize keeps a sum of the sizes in a manifest from overflowing.
	maxStatedSize = 1 << 46
)

// Sizes holds the sizes of blobs or manifests, in bytes.
type Sizes map[digest.Digest]int64

// without returns the total size of the content that other does not have.
func (s Sizes) without(other Sizes) (total int64) {
	for d, size := range s {
		if _, isShared := other[d]; !isShared {
			total += min(max(size, 0), maxStatedSize)
		}
	}
	return total
}

// misfit is the error for an image that would not fit even if all evictable images were removed.
type misfit struct {
	size int64
	// lastingRoom is the space that running and listed images leave. If it suffices, only recent
	// pulls are in the way.
	lastingRoom int64
}

func (*misfit) Error() string { return errSpaceUsed.Error() }
func (*misfit) Unwrap() error { return errSpaceUsed }

// checkImage fails with *misfit if the image of a blob cannot fit into Options.Space.
func (c *Cache) checkImage(ctx context.Context, p Part) error {
	image := Sizes{}
	maps.Copy(image, p.Image)
	image[p.Digest] = p.Size
	used, err := c.size(ctx)
	if err != nil {
		return err
	}
	e := &eviction{Cache: c, now: c.store.Now(), gate: c.store.Gate(permit.Actor{Way: permit.Eviction})}
	if e.list, err = c.records.List(ctx, db.MirroredList); err != nil {
		return err
	}
	stored := Sizes{}
	for d := range image {
		e.addCached(stored, db.QuotaItem{Kind: db.ItemBlob, Repository: p.Repository, Digest: d})
	}
	missing := image.without(stored)
	if used+missing <= c.limits.Space || missing < c.limits.Space/smallShare {
		return nil
	}
	protected, err := c.surveys.get(ctx, e)
	if err != nil {
		return err
	}
	size := image.without(nil)
	if size <= c.limits.Space-protected.all.without(image) {
		return nil
	}
	return &misfit{size: size, lastingRoom: max(c.limits.Space-protected.lasting.without(image), 0)}
}

// addIfFree lists a blob of a misfit only if that needs no eviction.
func (c *Cache) addIfFree(ctx context.Context, p Part, image *misfit) error {
	return c.withLock(ctx, func() error {
		used, err := c.size(ctx)
		if err != nil {
			return err
		}
		if used+p.Size <= c.limits.Space {
			return c.add(ctx, p)
		}
		if image.size > image.lastingRoom {
			limit := fmt.Sprintf("its image has %s, but mirror.space leaves only %s beside the running and listed images",
				humanize.IBytes(uint64(image.size)), humanize.IBytes(uint64(image.lastingRoom)))
			c.noteOversized(p, limit, raiseSpace)
		}
		return image
	})
}

// survey holds the content that eviction must keep.
type survey struct {
	lasting Sizes // of running and listed images
	all     Sizes // also of the images that were just pulled
}

// surveys shares one survey among the layers that are requested together.
type surveys struct {
	lock ctxlock.Mutex
	last survey
	at   time.Time
}

func (s *surveys) get(ctx context.Context, e *eviction) (survey, error) {
	if err := s.lock.LockContext(ctx); err != nil {
		return survey{}, err
	}
	defer s.lock.Unlock()
	if e.store.Now().Sub(s.at).Abs() < surveyTTL {
		return s.last, nil
	}
	found, err := e.survey(ctx)
	if err == nil {
		s.last, s.at = found, e.store.Now()
	}
	return found, err
}

// survey finds the protected content, or as much of it as surveyTime allows.
func (e *eviction) survey(ctx context.Context) (survey, error) {
	if err := e.readList(ctx); err != nil {
		return survey{}, err
	}
	found := survey{lasting: Sizes{}, all: Sizes{}}
	deadline := time.Now().Add(surveyTime)
	for _, entry := range slices.Backward(e.manifestsByAge()) {
		if time.Now().After(deadline) {
			break
		}
		manifest, _, _ := db.ParseItem(entry.Name)
		isLasting, err := e.isRunningOrListed(ctx, manifest)
		switch {
		case err != nil:
		case isLasting:
			err = e.addImage(ctx, found.lasting, manifest)
		case e.now.Sub(entry.Timestamp.Time()) < beingPulled:
			err = e.addImage(ctx, found.all, manifest)
		}
		if err := skipDamaged(err); err != nil {
			return survey{}, err
		}
	}
	maps.Copy(found.all, found.lasting)
	return found, nil
}

func (e *eviction) isRunningOrListed(ctx context.Context, manifest db.QuotaItem) (bool, error) {
	listed, err := e.listedIn(ctx, manifest.Repository)
	if err != nil {
		return false, err
	}
	if slices.Contains(listed, manifest.Digest) {
		return true, nil
	}
	return e.gate.Spares(ctx, manifest.Repository, manifest.Digest)
}

// addImage adds the cached content of the image that a manifest belongs to.
func (e *eviction) addImage(ctx context.Context, to Sizes, manifest db.QuotaItem) error {
	if _, isAdded := to[manifest.Digest]; isAdded {
		return nil
	}
	top, err := e.top(ctx, manifest.Repository, manifest.Digest)
	if err != nil {
		return err
	}
	if top == "" {
		return nil
	}
	parts, err := e.parts(ctx, manifest.Repository, top)
	e.addParts(to, manifest.Repository, parts)
	return err
}

// addParts calls addCached for each manifest and blob of an image.
func (e *eviction) addParts(to Sizes, repository string, parts []part) {
	for _, p := range parts {
		e.addCached(to, db.QuotaItem{Kind: db.ItemManifest, Repository: repository, Digest: p.digest})
		for _, d := range p.blobs {
			e.addCached(to, db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d})
		}
	}
}

// addCached adds a manifest or blob if it is in the list of cached content.
func (e *eviction) addCached(to Sizes, item db.QuotaItem) {
	if entry, ok := e.list.Get(item.Entry()); ok && !entry.Dropped() {
		to[item.Digest] = int64(entry.Size)
	}
}
