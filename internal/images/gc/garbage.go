package gc

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Garbage is the size of unreferenced data that has not been removed yet. Data is counted once,
// however many replicas it has.
type Garbage struct {
	// Blobs counts the blobs of deleted images, and the blobs that still have no manifest an hour
	// after their upload. Bytes is the size of these blobs plus the size of the deleted images'
	// manifests. All of this is removed after the grace period.
	Blobs int   `json:"blobs"`
	Bytes int64 `json:"bytes"`
	// In bytes.
	Trash int64 `json:"trash"`
}

// Garbage measures the unreferenced data. To do so, it examines every object that was pushed or
// deleted during the last grace period. It writes nothing.
func (c *Collector) Garbage(ctx context.Context) (Garbage, error) {
	return c.WeightedGarbage(ctx, countOnce)
}

// Weight lets WeightedGarbage estimate the garbage from a sample. It returns how many times to
// count the object that a review names. For example, if the sample contains every tenth blob, it
// returns 10 for these blobs and 0 for all others. It may also return 0 for an object that is known
// to be in use. A manifest is never counted more than once.
type Weight func(db.Review) int

func countOnce(db.Review) int { return 1 }

// WeightedGarbage is like Garbage, but multiplies each blob's count and size by its weight.
func (c *Collector) WeightedGarbage(ctx context.Context, weight Weight) (Garbage, error) {
	return c.garbage(store.IgnoreGaps(ctx), weight, db.MaxShortHashes, true) // An estimate removes nothing.
}

// garbage measures unreferenced data by examining the objects that have a pending review. To limit
// memory, it splits the objects by hash into partitions of about partitionReviews reviews each. If
// exact is false, it measures only the first partition and extrapolates.
func (c *Collector) garbage(ctx context.Context, weight Weight, partitionReviews int, exact bool) (Garbage, error) {
	pending := 0
	if err := c.EachPendingReview(ctx, nil, func(db.Review) error { pending++; return nil }); err != nil {
		return Garbage{}, err
	}
	w := &garbageSum{
		collection: c.newCollection(scheduled), weight: weight,
		parts: pending/partitionReviews + 1, orphans: make(map[string]map[digest.Digest]bool),
	}
	measured := 1
	if exact {
		measured = w.parts
	}
	for part := range measured {
		if err := w.addDeletedManifests(ctx, part); err != nil {
			return Garbage{}, err
		}
	}
	var err error
	for repository := range w.orphans {
		if w.orphans[repository], err = c.images.Orphans(ctx, repository); err != nil {
			return Garbage{}, err
		}
	}
	for part := range measured {
		if err := w.addOrphansAndBlobs(ctx, part); err != nil {
			return Garbage{}, err
		}
	}
	w.found.Blobs *= w.parts / measured
	w.found.Bytes *= int64(w.parts / measured)
	w.found.Trash, err = c.records.Trash(ctx)
	return w.found, err
}

// garbageSum holds the state of one measurement of the garbage's size. To bound its memory, it
// partitions the digests by their hash, and handles one partition at a time.
type garbageSum struct {
	*collection
	weight Weight
	parts  int

	found Garbage
	// orphans has a key for each repository with a deleted manifest. The value is the set of the
	// repository's manifests that belong only to deleted images (images.Store.Orphans). The map is
	// filled completely before any blob is examined.
	orphans map[string]map[digest.Digest]bool
}

// firstInPart returns a filter that accepts only the names that hash into the given partition. The
// filter accepts each name only once.
func (w *garbageSum) firstInPart(part int) func(name string) bool {
	known := make(map[db.ShortHash]bool)
	return func(name string) bool {
		id, in := db.ShortHashOf(name, w.parts)
		if in != part || known[id] {
			return false
		}
		known[id] = true
		return true
	}
}

// addDeletedManifests adds the size of each deleted but restorable manifest to the garbage total.
// It considers only the manifests that hash into the given partition.
func (w *garbageSum) addDeletedManifests(ctx context.Context, part int) error {
	first := w.firstInPart(part)
	manifests := w.recordReader(ctx, func(review db.Review, rec *format.Record) {
		if db.Restorable(rec) {
			w.found.Bytes += rec.Size()
			w.orphans[review.Repository] = nil
		}
	})
	selected := func(review db.Review) bool { return w.weight(review) != 0 && first(recordKey(review)) }
	return w.EachPendingBatch(ctx, []db.ReviewKind{db.ReviewManifest}, selected, manifests.process)
}

func (w *garbageSum) addOrphansAndBlobs(ctx context.Context, part int) error {
	first := w.firstInPart(part)
	blobs := &batcher{size: store.BulkReads, process: func(reviews []db.Review) error { return w.addBlobs(ctx, reviews) }}
	examine := func(review db.Review) error {
		if w.weight(review) == 0 || !first(string(review.Digest)) {
			return nil
		}
		return blobs.add(review)
	}
	for repository, orphans := range w.orphans {
		for d := range orphans {
			m, err := w.images.Manifest(ctx, repository, d)
			if errors.Is(err, images.ErrManifestUnknown) {
				continue
			}
			if err != nil {
				return err
			}
			if first(db.ManifestKey(repository, d)) {
				w.found.Bytes += m.Size
			}
			for _, b := range m.Document().Blobs() {
				if err := examine(db.Review{Kind: db.ReviewBlob, Digest: b.Digest}); err != nil {
					return err
				}
			}
		}
	}
	err := w.EachPendingReview(ctx, []db.ReviewKind{db.ReviewLink, db.ReviewBlob}, examine)
	if err != nil {
		return err
	}
	return blobs.flush()
}

// suspect is a blob that may be garbage.
type suspect struct {
	digest digest.Digest
	weight int
	// links holds the blob's back-references to the repositories that remain to be examined, newest
	// first.
	links  []format.ListEntry
	needed bool
}

// addBlobs examines the blobs that the given reviews name, and adds the blobs that no image needs
// to the garbage total.
func (w *garbageSum) addBlobs(ctx context.Context, reviews []db.Review) error {
	keys := make([]string, len(reviews))
	for i, review := range reviews {
		keys[i] = db.BlobBackrefList(review.Digest)
	}
	lists, err := w.records.ListAll(ctx, keys...)
	if err != nil {
		return err
	}
	open := make([]*suspect, len(reviews))
	for i, list := range lists {
		links := slices.DeleteFunc(slices.Collect(list.ByAge()), func(e format.ListEntry) bool { return e.Dropped() })
		open[i] = &suspect{digest: reviews[i].Digest, weight: w.weight(reviews[i]), links: links}
	}
	var unneeded []string
	var weights []int
	for len(open) > 0 {
		open = slices.DeleteFunc(open, func(c *suspect) bool {
			if !c.needed && len(c.links) == 0 {
				unneeded, weights = append(unneeded, db.BlobKey(c.digest)), append(weights, c.weight)
			}
			return c.needed || len(c.links) == 0
		})
		if err := w.examineNextLinks(ctx, open); err != nil {
			return err
		}
	}
	records, err := w.records.ReadAll(ctx, unneeded...)
	for i, rec := range records {
		if db.Visible(rec) || db.Revivable(rec) {
			w.found.Blobs += weights[i]
			w.found.Bytes += int64(weights[i]) * rec.Size()
		}
	}
	return err
}

// examineNextLinks checks one more repository for each suspect, by popping the first entry of
// suspect.links. It marks the blob as needed if a manifest in that repository refers to the blob,
// or if such a manifest may be about to arrive.
func (w *garbageSum) examineNextLinks(ctx context.Context, suspects []*suspect) error {
	keys := make([]string, len(suspects))
	for i, c := range suspects {
		keys[i] = db.BackrefList(c.links[0].Name, c.digest)
	}
	backrefs, err := w.records.ListAll(ctx, keys...)
	if err != nil {
		return err
	}
	// wanted collects the blobs that appear to be in use. Their links are read after the loop,
	// because a blob is needed only if its link to the repository still exists.
	var wanted []*suspect
	keys = keys[:0]
	for i, c := range suspects {
		link := c.links[0]
		c.links = c.links[1:]
		// A blob counts as in use if it was pushed within the last hour and nothing has referred to
		// it since, because the client may still push its manifest.
		inUse := link.Timestamp.Time().Add(timescale.Hour).After(w.now) && !referencedSince(backrefs[i], link.Timestamp)
		if !inUse && backrefs[i].Len() > 0 {
			u, err := w.db.Uses(ctx, db.Object{Repository: link.Name, Digest: c.digest}, w.orphans[link.Name])
			if err != nil {
				return err
			}
			inUse = u.Current+u.Pending != ""
		}
		if inUse {
			wanted, keys = append(wanted, c), append(keys, db.LinkKey(link.Name, c.digest))
		}
	}
	links, err := w.records.ReadAll(ctx, keys...)
	for i, rec := range links {
		wanted[i].needed = rec != nil && rec.State != format.StateTombstone
	}
	return err
}

// referencedSince reports whether a list of back-references has an entry that is newer than ts.
func referencedSince(backrefs *store.List, ts format.Timestamp) bool {
	for newest := range backrefs.ByAge() {
		return newest.Timestamp > ts
	}
	return false
}

const (
	// measureInterval is how often a registry measures garbage for its metrics.
	measureInterval = 6 * timescale.Hour
	// maxMeasured limits the cost of measuring garbage for the metrics. If more reviews than this
	// are pending, the measurement examines a sample of about this size, and extrapolates.
	maxMeasured = 20_000
)

// measureGarbage measures the garbage for the metrics, unless the last measurement is less than
// measureInterval old.
func (c *Collector) measureGarbage(ctx context.Context) {
	now := c.opt.Now()
	if last := c.Stats().Measured; now.Sub(last).Abs() < measureInterval {
		return
	}
	found, err := c.garbage(ctx, countOnce, maxMeasured, false)
	if err != nil {
		c.opt.Logger.Debug("cannot measure garbage", "error", err)
		return
	}
	c.stats.setGarbage(found, now)
}
