package usage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Space is the size of a repository, or the total of several, according to their manifests. Data is
// counted once, however many replicas it has.
type Space struct {
	Repository string `json:"repository,omitempty"` // empty for a total
	Tags       int    `json:"tags"`
	Manifests  int    `json:"manifests"`
	// Bytes is the size of the manifests and the blobs that they refer to, each counted once.
	Bytes int64 `json:"bytes"`
	// It is -1 unless it was requested.
	//
	// Unique is the part of Bytes that no other repository shares; -1 if not requested.
	Unique int64 `json:"unique"`
	// The bytes of deleted images and unfinished pushes.
	//
	// They are part of Bytes. Only a total has this field, not a single repository.
	Unused int64 `json:"unused,omitempty"`
	// The bytes that only untagged images use.
	//
	// They are part of Bytes. A total is the sum of its repositories. This field and UntaggedImages
	// need Reporter.WithUntagged.
	Untagged       int64 `json:"untagged,omitempty"`
	UntaggedImages int   `json:"untagged_images,omitempty"`
	// Estimated is true if Unused, and therefore Bytes, was extrapolated from a sample. It is set
	// only in a total, not for a single repository.
	Estimated bool `json:"-"`
}

// Space measures the repository named within and the repositories below it, or all repositories if
// within is empty. The list is sorted by name. The total is counted as for a quota: shared blobs
// count once, and unreferenced blobs are included.
//
// If unique is set, Space also fills in the field Unique, which requires reading every repository
// in the registry.
func (c *Reporter) Space(ctx context.Context, within string, unique bool) (list []Space, total Space, err error) {
	err = c.throttled(func(c *Reporter) error {
		m, err := c.measure(ctx, within, unique, 0)
		list, total = m.list, m.total
		return err
	})
	return list, total, err
}

// SpaceAndGarbage returns both the sizes of all repositories, as Space does, and the amount of
// garbage, as gc.Collector.Garbage does. It is much faster than the two calls, because the
// measurement of garbage skips the blobs that the measurement of space has already found in
// manifests.
func (c *Reporter) SpaceAndGarbage(ctx context.Context, unique bool) (list []Space, total Space, garbage gc.Garbage, err error) {
	err = c.throttled(func(c *Reporter) error {
		m, err := c.measure(ctx, "", unique, 0)
		if err != nil {
			return err
		}
		list, total = m.list, m.total
		garbage, err = c.collector.WeightedGarbage(ctx, m.garbageWeight)
		return err
	})
	return list, total, garbage, err
}

// garbageWeight implements gc.Weight, using the results of the finished space measurement. It
// returns 0 for a blob or manifest that can be skipped, because it is known to be in use or is not
// in the sample. Otherwise it returns m.weight for a blob, and 1 for a manifest, because manifests
// are not sampled.
func (m *spaceMeter) garbageWeight(review db.Review) int {
	if review.Kind == db.ReviewManifest {
		if m.manifests[manifestHash(review.Repository, review.Digest)] {
			return 0
		}
		return 1
	}
	if m.blobs[blobHash(review.Digest)].set != emptySet {
		return 0
	}
	if review.Kind == db.ReviewLink && m.sample != nil && !m.sample[review.Digest] || !m.inSample(review.Digest) {
		return 0
	}
	return m.weight
}

// maxKnownManifests limits the number of entries in spaceMeter.manifests. Each entry takes about 20
// bytes.
const maxKnownManifests = 1_000_000

// hashSeed is the seed for blobHash and manifestHash, whose 64-bit results replace digests as map
// keys to save memory.
//
// The seed is random, so these hashes must not select the sample of blobs: each process would
// report a different estimate. Sampling uses db.ShortHashOf, which is stable but much slower.
var hashSeed = maphash.MakeSeed()

func blobHash(d digest.Digest) uint64 { return maphash.String(hashSeed, string(d)) }

func manifestHash(repository string, d digest.Digest) uint64 {
	return maphash.Comparable(hashSeed, [2]string{repository, string(d)})
}

// measure computes the sizes that Space returns. It also records which repositories share each
// blob, for at most setLimit distinct sets of repositories.
func (c *Reporter) measure(ctx context.Context, within string, unique bool, setLimit int) (*spaceMeter, error) {
	for parts := 1; ; parts *= 2 {
		m := &spaceMeter{Reporter: c, within: within, unique: unique, parts: parts, maxBlobs: db.MaxShortHashes, tree: newSetTree(setLimit)}
		if err := m.run(ctx); !errors.Is(err, errTooManyBlobs) {
			return m, err
		}
	}
}

// spaceMeter holds the state of a running space measurement. To limit memory, the measurement may
// split the blobs by hash into several partitions, and read the repositories once for each
// partition. The field parts is the number of partitions.
type spaceMeter struct {
	*Reporter
	within   string
	unique   bool
	parts    int
	maxBlobs int

	list   []Space
	total  Space
	tree   *setTree
	blobs  map[uint64]holder
	reads  int32 // number of repositories read so far
	listed int32 // number of requested repositories read so far for the current partition
	// weight is how many unreferenced blobs each sampled blob represents, such as 10 if every tenth
	// blob is read. It is 1 if all of them are read.
	weight int

	// The next two fields let garbageWeight skip work when SpaceAndGarbage measures the garbage.
	//
	// manifests holds the hashes of the manifests that are known to exist, and need no second read.
	//
	// sample holds the unreferenced blobs that were sampled. Looking a blob up here is faster than
	// calling inSample. The map is nil if all blobs are read, or if there are several partitions.
	manifests map[uint64]bool
	sample    map[digest.Digest]bool
}

// holder is what a measurement knows about one blob: its size, which repositories have it, and
// whether it has been counted.
type holder struct {
	set int32 // the set of repositories, as an index into spaceMeter.tree.sets
	// last keeps the blob from being counted twice in one repository. It is the sequence number
	// (spaceMeter.reads) of the last repository in which the blob was found.
	last     int32
	counted  bool // the blob is included in the total
	orphaned bool // the blob belongs to a deleted image of a requested repository
	size     int64
}

// requested reports whether the caller asked for a repository.
func (m *spaceMeter) requested(repository string) bool {
	return isWithin(repository, m.within)
}

// repositoryBatch is the number of repositories whose lists are read with one request.
const repositoryBatch = store.BulkReads

// run performs the measurement. It fails with errTooManyBlobs if a partition has too many blobs to
// hold in memory.
func (m *spaceMeter) run(ctx context.Context) error {
	m.total = Space{Unique: -1}
	m.manifests = make(map[uint64]bool)
	catalog, err := m.records.List(ctx, db.CatalogList)
	if err != nil {
		return err
	}
	var repositories []string
	for e := range catalog.All() {
		if m.unique || m.requested(e.Name) {
			repositories = append(repositories, e.Name)
		}
	}
	for part := range m.parts {
		m.blobs, m.listed = make(map[uint64]holder), 0
		if err := m.addAllRepositories(ctx, repositories, part); err != nil {
			return err
		}
		for id, h := range m.blobs {
			m.tree.sets[h.set].bytes += h.size
			if h.orphaned && !h.counted {
				m.blobs[id] = holder{set: emptySet, counted: true, size: h.size}
				m.total.Bytes += h.size
				m.total.Unused += h.size
			}
		}
		if err := m.addUnused(ctx, part); err != nil {
			return err
		}
	}
	for _, s := range m.tree.sets[tooMany+1:] {
		if m.unique && s.before == emptySet && s.repository >= 0 {
			m.list[s.repository].Unique += s.bytes
		}
	}
	if m.within != "" && len(m.list) == 0 && m.total.Unused == 0 {
		return fmt.Errorf("%s: %w", m.within, images.ErrNameUnknown)
	}
	if m.withUntagged {
		return m.addUntagged(ctx)
	}
	return nil
}

func (m *spaceMeter) addUntagged(ctx context.Context) error {
	var names []string
	var spaces []*Space
	for i, s := range m.list {
		if s.Manifests > 1 || s.Tags == 0 {
			names = append(names, s.Repository)
			spaces = append(spaces, &m.list[i])
		}
	}
	amounts, err := untagged.Measure(ctx, m.images, names...)
	for i, a := range amounts {
		spaces[i].Untagged = a.Bytes
		spaces[i].UntaggedImages = a.Images
		m.total.Untagged += a.Bytes
		m.total.UntaggedImages += a.Images
	}
	return err
}

// addAllRepositories calls addRepositories for batches of repositories. It starts each batch while
// the previous batch is still running, so that the storage and this process work at the same time.
func (m *spaceMeter) addAllRepositories(ctx context.Context, repositories []string, part int) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(2)
	previous := make(chan struct{})
	close(previous)
	for batch := range slices.Chunk(repositories, repositoryBatch) {
		turn, done := previous, make(chan struct{})
		g.Go(func() error {
			defer close(done)
			return m.addRepositories(ctx, batch, part, turn)
		})
		if ctx.Err() != nil {
			return cmp.Or(g.Wait(), context.Cause(ctx))
		}
		previous = done
	}
	return g.Wait()
}

// register returns the position of each repository in m.list, or -1 for a repository that is not
// requested. In partition 0, it also appends the requested repositories to m.list. The later
// partitions read the same repositories in the same order, and reuse these entries.
func (m *spaceMeter) register(repositories []string, part int) []int32 {
	indexes := make([]int32, len(repositories))
	for i, name := range repositories {
		indexes[i] = -1
		if m.requested(name) {
			indexes[i] = m.listed
			m.listed++
			if part == 0 {
				m.list = append(m.list, Space{Repository: name, Unique: -1})
			}
		}
	}
	return indexes
}

// addRepositories measures one batch of repositories, counting only the blobs in the given
// partition. It starts reading immediately, but waits for turn before it changes m. That channel is
// closed when the previous batch has finished.
func (m *spaceMeter) addRepositories(ctx context.Context, repositories []string, part int, turn <-chan struct{}) error {
	var indexes []int32
	awaitTurn := sync.OnceFunc(func() {
		<-turn
		indexes = m.register(repositories, part)
	})
	current := -1
	usages, err := m.images.EachPartIn(ctx, repositories, func(i int, p images.Part) error {
		awaitTurn()
		if i != current {
			current = i
			m.reads++
			m.tree.next = make(map[int32]int32)
		}
		if p.IsManifest && len(m.manifests) < maxKnownManifests {
			m.manifests[manifestHash(repositories[i], p.Digest)] = true
		}
		m.add(p, indexes[i], m.reads, part)
		return m.checkFits()
	})
	awaitTurn()
	if err != nil {
		return err
	}
	if part > 0 {
		return nil
	}
	for i, u := range usages {
		if indexes[i] < 0 {
			continue
		}
		sp := &m.list[indexes[i]]
		sp.Tags = u.Tags
		sp.Manifests = u.Manifests
		if m.unique {
			sp.Unique = 0
		}
		m.total.Tags += u.Tags
		m.total.Manifests += u.Manifests
	}
	return nil
}

// exists reports whether a record still occupies space. That is the case if the record is visible
// to clients, or if it is marked for deletion but a push can still revive it.
func exists(rec *format.Record) bool { return db.Visible(rec) || db.Revivable(rec) }

// addUnused adds the sizes of the unreferenced blobs in one partition to the total. No manifest
// lists these blobs, so addUnused finds them through the reviews that garbage collection has
// scheduled for them.
func (m *spaceMeter) addUnused(ctx context.Context, part int) error {
	if part == 0 {
		if err := m.chooseSample(ctx); err != nil {
			return err
		}
	}
	selected := func(review db.Review) bool {
		h := m.blobs[blobHash(review.Digest)]
		if h.set != emptySet && h.counted || !m.inSample(review.Digest) {
			return false
		}
		if m.sample != nil {
			m.sample[review.Digest] = true
		}
		return m.uncounted(review, part)
	}
	return m.collector.EachPendingBatch(ctx, []db.ReviewKind{db.ReviewLink}, selected, func(reviews []db.Review) error {
		keys := make([]string, 0, 2*len(reviews))
		for _, review := range reviews {
			keys = append(keys, db.LinkKey(review.Repository, review.Digest), db.BlobKey(review.Digest))
		}
		records, err := m.records.ReadAll(ctx, keys...)
		if err != nil {
			return err
		}
		for i, review := range reviews {
			link, blob := records[2*i], records[2*i+1]
			id := blobHash(review.Digest)
			if exists(link) && exists(blob) && !m.blobs[id].counted { // a batch may name a blob twice
				m.blobs[id] = holder{set: emptySet, counted: true, size: blob.Size()}
				m.total.Bytes += int64(m.weight) * blob.Size()
				m.total.Unused += int64(m.weight) * blob.Size()
			}
		}
		return m.checkFits()
	})
}

// uncounted reports whether the reviewed blob may still have to be added to the total. That is the
// case if the blob is in the given partition, belongs to a requested repository, and has not been
// counted yet.
func (m *spaceMeter) uncounted(review db.Review, part int) bool {
	return m.inPart(review.Digest, part) && m.requested(review.Repository) && !m.blobs[blobHash(review.Digest)].counted
}

// inPart reports whether a blob belongs to the partition with the number part.
func (m *spaceMeter) inPart(d digest.Digest, part int) bool {
	if m.parts == 1 {
		return true
	}
	_, in := db.ShortHashOf(string(d), m.parts)
	return in == part
}

// chooseSample sets m.weight so that about m.sampleSize unreferenced blobs are read. For example,
// with 200,000 such blobs and a sample size of 20,000, the weight is 10, and every tenth blob is
// read.
func (m *spaceMeter) chooseSample(ctx context.Context) error {
	m.weight = 1
	if m.sampleSize == 0 {
		return nil
	}
	// Only partition 0 has been read so far. To estimate the number of all unreferenced blobs,
	// count each one in that partition m.parts times.
	blobs := 0
	err := m.collector.EachPendingReview(ctx, []db.ReviewKind{db.ReviewLink}, func(review db.Review) error {
		if m.uncounted(review, 0) {
			blobs += m.parts
		}
		return nil
	})
	m.weight = max(blobs/m.sampleSize, 1)
	m.total.Estimated = m.weight > 1
	if m.total.Estimated && m.parts == 1 {
		m.sample = make(map[digest.Digest]bool)
	}
	return err
}

func (m *spaceMeter) inSample(d digest.Digest) bool {
	if m.weight == 1 {
		return true
	}
	id, _ := db.ShortHashOf(string(d), 1)
	return id%db.ShortHash(m.weight) == 0
}

// checkFits returns errTooManyBlobs if the blobs of the current partition no longer fit into
// memory. The measurement then restarts, and splits the blobs into more partitions.
func (m *spaceMeter) checkFits() error {
	if len(m.blobs) > m.maxBlobs {
		return errTooManyBlobs
	}
	return nil
}

var errTooManyBlobs = errors.New("too many blobs")

// add adds the size of the blob or manifest p to its repository's size and to the total, unless
// they already include it. index is the repository's position in m.list, or -1 if it is not
// requested. read is the repository's sequence number (see holder.last).
func (m *spaceMeter) add(p images.Part, index, read int32, part int) {
	if !m.inPart(p.Digest, part) {
		return
	}
	id := blobHash(p.Digest)
	h, known := m.blobs[id]
	if !known {
		h.size = p.Size
	}
	switch {
	case p.Orphaned:
		h.orphaned = h.orphaned || index >= 0
	case h.last != read:
		h.set, h.last = m.tree.with(h.set, index), read
		if index >= 0 {
			m.list[index].Bytes += p.Size
			if !h.counted {
				h.counted = true
				m.total.Bytes += p.Size
			}
		}
	}
	m.blobs[id] = h
}
