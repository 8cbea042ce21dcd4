package mirrorcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// beingPulled is how long an image is protected from eviction after a pull of its manifest. The
// client may still need the layers during that time, and evicted layers cannot be fetched again if
// upstream is down.
const beingPulled = timescale.Hour / 6

// shrink evicts the least recently pulled images until the cache's size is within Options.Space. It
// fails with ErrNoSpace if it cannot evict enough.
func (c *Cache) shrink(ctx context.Context) error {
	used, err := c.size(ctx)
	if err != nil {
		return err
	}
	if used <= c.limits.Space {
		return nil
	}
	return c.withLock(ctx, func() error {
		for {
			used, err = c.size(ctx)
			if err != nil {
				return err
			}
			if used <= c.limits.Space {
				return nil
			}
			// One call of evict may not be enough. It counts the layers that it removes from a
			// repository as freed, but a layer still takes up space if another repository has it
			// too.
			resumed := c.candidates
			freed, err := c.evict(ctx, eviction{bytes: used - c.limits.Space, by: "(mirror.space)", queue: resumed})
			if err != nil {
				return err
			}
			if freed == 0 && len(resumed) == 0 {
				return errSpaceUsed
			}
		}
	})
}

// withLock runs f while holding this process's eviction lock.
func (c *Cache) withLock(ctx context.Context, f func() error) error {
	if err := c.evicting.LockContext(ctx); err != nil {
		return err
	}
	defer c.evicting.Unlock()
	return f()
}

// eviction holds the settings and the state of one call of Cache.evict, which goes through the
// mirrored images and removes the least recently pulled images first.
type eviction struct {
	bytes int64 // the eviction ends when this many bytes are freed
	// expired reports whether an image may be evicted, given its repository and the time since its
	// last pull. If expired is nil, any image may be evicted.
	expired func(repository string, unused time.Duration) bool
	// cut makes the eviction erase content at once instead of moving it to the trash. That frees
	// disk space immediately, but makes running downloads of the content fail.
	cut bool
	by  string // the user name that tag histories record for the eviction
	// queue holds the manifests to consider, oldest first. By default, these are all manifests.
	queue []format.ListEntry

	*Cache
	list *store.List
	now  time.Time
	gone map[string]bool // the entries that this eviction has removed from db.MirroredList
	// later collects the list entries of images that this eviction has skipped, because they were
	// pulled recently or cannot be evicted. At the end of the eviction, these entries get a newer
	// time of last use, so that the next eviction does not begin with them.
	later  []format.ListEntry
	images int
	freed  int64

	gate *images.Gate
}

// evict runs an eviction, and returns the total size in bytes of the entries that it removed from
// the list of cached content. It fails unless every replica group of the storage is reachable and
// balanced (see store.Records.VerifyBalanced). The caller must hold c.evicting.
func (c *Cache) evict(ctx context.Context, e eviction) (freed int64, err error) {
	ctx = kv.Reclaim(ctx)
	if err := c.records.VerifyBalanced(ctx); err != nil {
		return 0, err
	}
	// The layers would stay, so the eviction would remove every manifest and free nothing.
	if err := c.records.CheckComplete(ctx); errors.Is(err, store.ErrLossPending) {
		c.candidates = nil
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	e.Cache = c
	e.now = c.store.Now()
	e.gate = c.store.Gate(permit.Actor{Way: permit.Eviction, Name: e.by})
	e.gone = make(map[string]bool)
	if err := e.readList(ctx); err != nil {
		return 0, err
	}
	vanished, err := readVanished(ctx, &e)
	if err != nil {
		return 0, err
	}
	seesAll := len(e.queue) == 0
	if seesAll {
		e.queue = e.manifestsByAge()
	}
	for ; len(e.queue) > 0; e.queue = e.queue[1:] {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		oldest := &e.queue[0]
		unused := e.now.Sub(oldest.Timestamp.Time())
		if err != nil || e.freed >= e.bytes || unused < beingPulled {
			break
		}
		t, _, _ := db.ParseItem(oldest.Name)
		if e.expired == nil || e.expired(t.Repository, unused) {
			err = vanished.considerOrPostpone(ctx, oldest, &t)
		}
	}
	if err == nil && seesAll && e.expired == nil {
		err = vanished.considerPostponed(ctx)
	}
	c.candidates = nil
	if e.freed >= e.bytes {
		c.candidates = slices.Clone(e.queue[:min(len(e.queue), maxCandidates)])
	}
	c.removed.Add(int64(e.images))
	if e.images > 0 {
		c.store.Logger().Info("removed mirrored images that were pulled least recently", "images", e.images, "bytes", e.freed, "why", e.by)
	}
	if err == nil {
		// Advance the time of last use of the images that were skipped. Evictions begin with the
		// oldest entries, so the next eviction would otherwise examine the same images first.
		err = c.change(ctx, slices.DeleteFunc(e.later, func(moved format.ListEntry) bool { return e.gone[moved.Name] }))
	}
	return e.freed, err
}

// maxCandidates limits Cache.candidates.
const maxCandidates = 1000

// manifestsByAge returns the entries of the mirrored manifests, least recently pulled first.
func (e *eviction) manifestsByAge() (manifests []format.ListEntry) {
	for entry := range e.list.All() {
		if t, _, ok := db.ParseItem(entry.Name); ok && t.Kind == db.ItemManifest && e.has(t.Repository) {
			manifests = append(manifests, entry)
		}
	}
	slices.SortFunc(manifests, func(a, b format.ListEntry) int { return cmp.Compare(a.Timestamp, b.Timestamp) })
	return manifests
}

// readList loads the list of cached content into e.list. It first writes this process's buffered
// pull times to that list, so that recently pulled images are not evicted.
func (e *eviction) readList(ctx context.Context) (err error) {
	if err = e.storePulls(ctx); err == nil {
		e.list, err = e.records.List(ctx, db.MirroredList)
	}
	return err
}

// consider evicts the image that the manifest t belongs to, unless the image must stay. entry is
// the list entry of t, and its timestamp is the time of the last pull of t.
//
// An image can have several manifests, such as an index, its platforms, and their signatures. The
// whole image stays if any of them was pulled more recently than t, is running or listed, or
// was pushed rather than mirrored.
func (e *eviction) consider(ctx context.Context, entry *format.ListEntry, t *db.QuotaItem) error {
	if err := e.readList(ctx); err != nil { // reread, because clients keep pulling during a long eviction
		return err
	}
	if now, ok := e.list.Get(entry.Name); !ok || now.Dropped() || now.Timestamp > entry.Timestamp {
		return nil
	}
	top, err := e.top(ctx, t.Repository, t.Digest)
	if err != nil {
		return skipDamaged(err)
	}
	if top == "" {
		return e.unlist(ctx, t.Repository, part{digest: t.Digest})
	}
	parts, err := e.parts(ctx, t.Repository, top)
	if err != nil {
		return skipDamaged(err)
	}
	listed, err := e.listedIn(ctx, t.Repository)
	if err != nil {
		return skipDamaged(err)
	}
	last := entry.Timestamp
	for _, p := range parts {
		item := db.QuotaItem{Kind: db.ItemManifest, Repository: t.Repository, Digest: p.digest}
		if other, ok := e.list.Get(item.Entry()); ok && !other.Dropped() {
			last = max(last, other.Timestamp)
		}
		runs, err := e.gate.Spares(ctx, t.Repository, p.digest)
		switch {
		case err != nil:
			return err
		case p.pushed && p.digest == t.Digest:
			// A client has pushed this manifest since it was mirrored, so it is no longer part of
			// the cache.
			return e.unlist(ctx, t.Repository, p)
		case p.pushed, runs, slices.Contains(listed, p.digest):
			last = e.records.Now()
		}
	}
	if last == entry.Timestamp {
		removed, err := e.remove(ctx, t.Repository, parts)
		if err != nil {
			return err
		}
		if removed {
			return nil
		}
		last = e.records.Now()
	}
	moved := *entry
	moved.Timestamp = last
	e.later = append(e.later, moved)
	return nil
}

// listedIn returns the digests that the entries of Options.Listed now have in a repository.
func (c *Cache) listedIn(ctx context.Context, repository string) (listed []digest.Digest, err error) {
	for _, image := range c.limits.Listed {
		switch {
		case image.Repository != repository:
		case image.Digest != "":
			listed = append(listed, image.Digest)
		default:
			tag, err := c.store.Tag(ctx, repository, image.Tag)
			if err != nil && !errors.Is(err, images.ErrTagUnknown) {
				return nil, err
			}
			listed = append(listed, tag.Digest)
		}
	}
	return listed, nil
}

// skipDamaged lets an eviction continue with the next image. The store has reported the damage.
func skipDamaged(err error) error {
	if kv.IsDamage(err) {
		return nil
	}
	return err
}

// maxParts limits the number of manifests that are evicted as one image.
const maxParts = 10_000

// top returns the root manifest of the image that the manifest d belongs to, or "" if d no longer
// exists. It follows parents until it reaches a manifest that has none. The parent of a manifest is
// its subject, an index that lists it, or the image that its cosign tag (such as sha256-HEX.sig)
// names.
func (e *eviction) top(ctx context.Context, repository string, d digest.Digest) (digest.Digest, error) {
	seen := make(map[digest.Digest]bool)
	for !seen[d] {
		seen[d] = true
		rec, err := e.records.Read(ctx, db.ManifestKey(repository, d))
		if err != nil {
			return "", err
		}
		if !db.Visible(rec) && !db.Restorable(rec) {
			return "", nil
		}
		m, err := db.DescribeManifest(d, rec)
		if err != nil {
			return "", err
		}
		parent, err := e.store.Parent(ctx, repository, d)
		if err != nil {
			return "", err
		}
		above := []digest.Digest{m.Subject, parent}
		tags, err := e.store.CurrentTags(ctx, repository, d)
		if err != nil {
			return "", err
		}
		for _, tag := range tags {
			above = append(above, images.AttachedTo(tag))
		}
		for _, next := range above {
			if next == "" || seen[next] {
				continue
			}
			rec, err := e.records.Read(ctx, db.ManifestKey(repository, next))
			if err != nil {
				return "", err
			}
			if db.Visible(rec) {
				d = next
				break
			}
		}
	}
	return d, nil
}

// part describes one of the manifests that are evicted together as an image, and lists that
// manifest's blobs.
type part struct {
	digest digest.Digest
	blobs  []digest.Digest
	pushed bool
}

// parts returns all manifests of the image whose root manifest is top: the root itself and,
// recursively, child manifests and attachments such as signatures.
func (e *eviction) parts(ctx context.Context, repository string, top digest.Digest) (parts []part, err error) {
	queue, known := []digest.Digest{top}, map[digest.Digest]bool{top: true}
	add := func(d digest.Digest) {
		if d != "" && !known[d] && len(known) < maxParts {
			known[d] = true
			queue = append(queue, d)
		}
	}
	for len(queue) > 0 {
		d := queue[0]
		queue = queue[1:]
		rec, err := e.records.Read(ctx, db.ManifestKey(repository, d))
		if err != nil {
			return nil, err
		}
		if !db.Visible(rec) && !db.Restorable(rec) {
			continue
		}
		m, err := db.DescribeManifest(d, rec)
		if err != nil {
			return nil, err
		}
		references, err := e.store.StoredReferences(ctx, d, rec)
		if err != nil {
			return nil, err
		}
		p := part{digest: d, pushed: m.Origin == ""}
		for _, r := range references {
			if r.Child {
				add(r.Digest)
			}
			p.blobs = append(p.blobs, r.Digest)
		}
		parts = append(parts, p)
		referrers, err := e.records.List(ctx, db.ReferrersList(repository, d))
		if err != nil {
			return nil, err
		}
		for entry := range referrers.All() {
			if referrer, err := db.UnpackDigest(entry.Name); err == nil {
				add(referrer)
			}
		}
		for _, tag := range images.AttachedTags(d) {
			t, err := e.store.Tag(ctx, repository, tag)
			if err != nil && !errors.Is(err, images.ErrTagUnknown) && !errors.Is(err, images.ErrTagInvalid) {
				return nil, err
			}
			add(t.Digest)
		}
	}
	return parts, nil
}

// remove permanently removes the manifests of an image, and the blobs that no other image uses.
// parts[0] is the root manifest. If the root turns out to be in use, or a client has pushed it in
// the meantime, remove keeps the image and returns false.
func (e *eviction) remove(ctx context.Context, repository string, parts []part) (removed bool, err error) {
	ctx, cancel := e.store.Detach(ctx) // a partly removed image is useless, so ignore cancellation
	defer cancel()
	mirroredAt := func(d digest.Digest) format.Timestamp {
		t := db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d}
		entry, _ := e.list.Get(t.Entry())
		return entry.Timestamp
	}
	for i, p := range parts {
		err := e.collector.Evict(ctx, gc.Eviction{Repository: repository, Digest: p.digest, Gate: e.gate, SkipTrash: e.cut, MirroredAt: mirroredAt})
		switch {
		case errors.As(err, new(*images.InUseError)), errors.Is(err, gc.ErrPushed), errors.Is(err, images.ErrRunning):
			if i == 0 {
				return false, nil
			}
		case errors.Is(err, gc.ErrPushInProgress), errors.Is(err, db.ErrConflict), errors.Is(err, kv.ErrStale):
			// A concurrent operation has interfered with the removal of this manifest. Garbage
			// collection will finish the removal later.
		case err != nil:
			return false, fmt.Errorf("remove the mirrored image %s@%s: %w", repository, p.digest, err)
		}
	}
	e.images++
	return true, e.unlist(ctx, repository, parts...)
}

// unlist removes the given manifests and their blobs from the list of cached content
// (db.MirroredList). It leaves a manifest or blob in the list if it was used recently, or if it is
// still stored as mirrored content.
func (e *eviction) unlist(ctx context.Context, repository string, parts ...part) error {
	var drops []format.ListEntry
	look := func(t db.QuotaItem) error {
		entry, ok := e.list.Get(t.Entry())
		if !ok || entry.Dropped() || e.gone[entry.Name] {
			return nil
		}
		if e.now.Sub(entry.Timestamp.Time()) < beingPulled {
			// The entry was used recently, so keep it. Either another image uses this manifest or
			// blob, or it is being fetched right now.
			return nil
		}
		ts, stays, err := e.isMirrored(ctx, &t)
		if err != nil {
			return err
		}
		if stays {
			return nil
		}
		e.gone[entry.Name] = true
		e.freed += int64(entry.Size)
		drops = append(drops, format.Drop(entry.Name, max(entry.Timestamp, ts)))
		return nil
	}
	for _, p := range parts {
		if err := look(db.QuotaItem{Kind: db.ItemManifest, Repository: repository, Digest: p.digest}); err != nil {
			return err
		}
		for _, d := range p.blobs {
			if err := look(db.QuotaItem{Kind: db.ItemBlob, Repository: repository, Digest: d}); err != nil {
				return err
			}
		}
	}
	return e.change(ctx, drops)
}
