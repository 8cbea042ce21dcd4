package images

import (
	"context"
	"math"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// RepositoryCount returns the number of repositories.
func (s *Store) RepositoryCount(ctx context.Context) (int, error) {
	list, err := s.records.List(ctx, db.CatalogList)
	return list.Len(), err
}

// Usage is the size of a repository. Deleted images are not included.
type Usage struct {
	Tags      int // the number of tags, without attached tags such as sha256-HEX.sig
	Manifests int
	Bytes     int64 // the total size of the manifests and their blobs, each counted once
	Partial   bool  // Bytes is too low, because not all manifests were read
}

// Part is a manifest or a blob that contributes to the size of a repository.
type Part struct {
	Digest     digest.Digest
	Size       int64 // in bytes
	IsManifest bool
	// Orphaned is set for a manifest that belongs only to deleted images, and for that manifest's
	// blobs. If a live manifest shares such a blob, the blob is also reported without Orphaned.
	Orphaned bool
}

// Usage measures the size of a repository. It reads at most maxManifests manifests, and sets
// Partial in the result if the repository has more.
func (s *Store) Usage(ctx context.Context, repository string, maxManifests int) (Usage, error) {
	sizes := make(partSizes)
	manifests, tags, err := s.db.Lists(ctx, repository)
	if err != nil {
		return Usage{}, err
	}
	w := &partWalker{Store: s, visit: func(_ int, p Part) error { return sizes.add(p) }, batch: announceBatch}
	u, err := w.add(ctx, &walkedRepository{name: repository, manifests: manifests}, tags, maxManifests)
	if err == nil {
		err = w.flush(ctx)
	}
	u.Bytes = sizes.total()
	return u, err
}

// partSizes maps the digests of manifests and blobs to their sizes, so that an object that several
// images share is counted once. It omits objects that only deleted images use.
type partSizes map[digest.Digest]int64

func (sizes partSizes) add(p Part) error {
	if !p.Orphaned {
		sizes[p.Digest] = p.Size
	}
	return nil
}

func (sizes partSizes) total() (bytes int64) {
	for _, size := range sizes {
		bytes += size
	}
	return bytes
}

// EachPartIn calls f for each manifest and blob of several repositories, one repository after the
// other. f also receives the repository's index in the slice. A blob may be passed more than once.
// The manifests of small repositories are read together, to save storage requests.
//
// The result has one Usage for each repository. Usage.Bytes is left at zero, because the caller
// adds up the sizes in f.
func (s *Store) EachPartIn(ctx context.Context, repositories []string, f func(int, Part) error) ([]Usage, error) {
	keys := make([]string, 0, 2*len(repositories))
	for _, name := range repositories {
		keys = append(keys, db.ManifestsList(name), db.TagsList(name))
	}
	w := &partWalker{Store: s, visit: f, batch: store.BulkReads}
	usages := make([]Usage, len(repositories))
	var r *walkedRepository
	err := s.records.EachList(ctx, keys, func(key int, list *store.List) (err error) {
		i := key / 2
		if key%2 == 0 {
			r = &walkedRepository{index: i, name: repositories[i], manifests: list}
			return nil
		}
		usages[i], err = w.add(ctx, r, list, math.MaxInt)
		return err
	})
	if err != nil {
		return nil, err
	}
	return usages, w.flush(ctx)
}

// partWalker calls visit for manifests and for the blobs that they refer to. It queues the
// manifests, so that their records can be read in batches.
type partWalker struct {
	*Store
	visit func(index int, p Part) error
	batch int // the length at which the queue is flushed
	queue []queuedManifest
}

type walkedRepository struct {
	index     int
	name      string
	manifests *store.List
	orphans   map[digest.Digest]bool
}

type queuedManifest struct {
	repository *walkedRepository
	digest     digest.Digest
}

// add queues up to maxManifests manifests of a repository to be visited, and flushes the queue
// whenever it is full. It returns a Usage with the repository's numbers of tags and manifests, but
// without Bytes.
func (w *partWalker) add(ctx context.Context, r *walkedRepository, tags *store.List, maxManifests int) (u Usage, err error) {
	if r.orphans, err = w.findOrphans(ctx, r.name, r.manifests, tags, maxManifests); err != nil {
		return u, err
	}
	only, err := w.onlyNamesIn(ctx, r.name, tags)
	if err != nil {
		return u, err
	}
	u = Usage{Tags: only.countShown(tags), Manifests: max(r.manifests.Len()-len(r.orphans), 0), Partial: r.manifests.Len() > maxManifests}
	queued := 0
	for e := range r.manifests.All() {
		d, err := db.UnpackDigest(e.Name)
		if err != nil { // skip an entry that only a newer release can decode
			continue
		}
		queued++
		if queued > maxManifests {
			break
		}
		w.queue = append(w.queue, queuedManifest{r, d})
		if len(w.queue) == w.batch {
			if err := w.flush(ctx); err != nil {
				return u, err
			}
		}
	}
	return u, nil
}

// flush reads the records of all queued manifests in one batch, and empties the queue. It calls
// w.visit for each of these manifests, and for each blob that the manifest refers to.
func (w *partWalker) flush(ctx context.Context) error {
	keys := make([]string, len(w.queue))
	for i, m := range w.queue {
		keys[i] = db.ManifestKey(m.repository.name, m.digest)
	}
	err := w.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
		m := w.queue[i]
		r := m.repository
		_, err := w.eachPartOf(ctx, r.name, m.digest, rec, r.manifests, func(p Part) error {
			p.Orphaned = r.orphans[m.digest]
			return w.visit(r.index, p)
		})
		return err
	})
	w.queue = w.queue[:0]
	return err
}

// eachPartOf calls f for the manifest d, whose record is rec, and for each of its blobs. It skips
// blobs that the repository lacks, and does nothing if the manifest does not exist. It does not
// descend into child manifests, but returns their digests.
func (s *Store) eachPartOf(
	ctx context.Context, repository string, d digest.Digest, rec *format.Record, manifests *store.List, f func(Part) error,
) ([]digest.Digest, error) {
	if !db.Visible(rec) {
		return nil, nil
	}
	doc, err := s.db.Document(ctx, d, rec)
	if err != nil {
		return nil, err
	}
	return s.eachPartIn(ctx, repository, d, rec, doc, manifests, f)
}

// eachPartIn is like eachPartOf, for an existing manifest that is already parsed.
func (s *Store) eachPartIn(
	ctx context.Context, repository string, d digest.Digest, rec *format.Record, doc *db.Document, manifests *store.List, f func(Part) error,
) ([]digest.Digest, error) {
	if err := f(Part{Digest: d, Size: rec.Size(), IsManifest: true}); err != nil {
		return nil, err
	}
	var children []digest.Digest
	for _, r := range doc.References {
		if r.Child && manifests.Has(db.PackDigest(r.Digest)) {
			children = append(children, r.Digest)
			continue
		}
		// An optional blob may be missing from the repository. So may an index entry that is not a
		// known manifest, which is treated as a blob here. Count either only if it exists.
		if r.Child || r.Optional {
			link, err := s.records.Read(ctx, db.LinkKey(repository, r.Digest))
			if err != nil {
				return nil, err
			}
			if !db.Visible(link) && !db.Revivable(link) {
				continue
			}
		}
		if err := f(Part{Digest: r.Digest, Size: r.Size}); err != nil {
			return nil, err
		}
	}
	return children, nil
}

// EachImage calls f for each of the given manifests that exists, in order. size is the total of
// the manifest and of everything that it refers to, directly or indirectly. Each manifest or blob
// is counted once, and only if the repository has it. The manifests are read in batches.
func (s *Store) EachImage(ctx context.Context, repository string, digests []digest.Digest, f func(i int, doc *db.Document, size int64)) error {
	manifests, err := s.records.List(ctx, db.ManifestsList(repository))
	if err != nil {
		return err
	}
	eachDocument := func(digests []digest.Digest, visit func(i int, rec *format.Record, doc *db.Document) error) error {
		keys := make([]string, len(digests))
		for i, d := range digests {
			keys[i] = db.ManifestKey(repository, d)
		}
		return s.records.EachRecord(ctx, keys, func(i int, rec *format.Record) error {
			if !db.Visible(rec) {
				return nil
			}
			doc, err := s.db.Document(ctx, digests[i], rec)
			if err != nil {
				return err
			}
			return visit(i, rec, doc)
		})
	}
	return eachDocument(digests, func(i int, rec *format.Record, doc *db.Document) error {
		sizes := make(partSizes)
		queued := map[digest.Digest]bool{digests[i]: true}
		var next []digest.Digest
		count := func(d digest.Digest, rec *format.Record, doc *db.Document) error {
			children, err := s.eachPartIn(ctx, repository, d, rec, doc, manifests, sizes.add)
			for _, child := range children {
				if !queued[child] {
					queued[child] = true
					next = append(next, child)
				}
			}
			return err
		}
		err := count(digests[i], rec, doc)
		for err == nil && len(next) > 0 {
			level := next
			next = nil
			err = eachDocument(level, func(j int, rec *format.Record, doc *db.Document) error { return count(level[j], rec, doc) })
		}
		if err == nil {
			f(i, doc, sizes.total())
		}
		return err
	})
}
