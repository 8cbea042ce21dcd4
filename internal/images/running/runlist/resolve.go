package runlist

import (
	"context"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Resolve maps the manifests of a repository's selected entries to their sorted environments. A
// manifest belongs to an entry that names its digest or one of its tags. So do the indexes that
// list it, and the platforms of an index. The result may include deleted manifests.
func Resolve(ctx context.Context, stored *db.DB, list *store.List, repository string, selected func(Entry) bool) (map[digest.Digest][]string, error) {
	r := resolver{stored, repository}
	byReference := make(map[string][]string)
	for e := range Entries(list, repository+Separator) {
		if selected(e) {
			byReference[e.Reference] = append(byReference[e.Reference], e.Environment)
		}
	}
	references := slices.Collect(maps.Keys(byReference))
	manifests := make([][]digest.Digest, len(references))
	err := concurrently(ctx, len(references), func(ctx context.Context, i int) (err error) {
		manifests[i], err = r.manifestsOf(ctx, references[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	result := make(map[digest.Digest][]string)
	for i, reference := range references {
		for _, d := range manifests[i] {
			result[d] = append(result[d], byReference[reference]...)
		}
	}
	for d, environments := range result {
		slices.Sort(environments)
		result[d] = slices.Compact(environments)
	}
	return result, nil
}

// maxConcurrentReads limits how many images are looked up at the same time.
const maxConcurrentReads = 16

// concurrently calls f with each number below n, and returns the first error.
func concurrently(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentReads)
	for i := range n {
		g.Go(func() error {
			ctx, release := store.AsWorker(ctx)
			defer release()
			return f(ctx, i)
		})
	}
	return g.Wait()
}

// resolver reads the manifests of one repository.
type resolver struct {
	db         *db.DB
	repository string
}

// manifestsOf returns the manifests that a running tag or digest protects: the manifest that it
// names, the indexes above that manifest, and, for an index, the manifests below it.
func (r resolver) manifestsOf(ctx context.Context, reference string) ([]digest.Digest, error) {
	d := digest.Digest(reference)
	if !IsDigest(reference) {
		t, err := r.db.ReadTag(ctx, r.repository, reference)
		if err != nil {
			return nil, err
		}
		d = LastDigest(t)
	}
	if d == "" {
		return nil, nil
	}
	// A pod may pull an index while its runtime reports only the platform manifest.
	above, err := closure(ctx, d, r.indexes)
	if err != nil {
		return nil, err
	}
	below, err := closure(ctx, d, r.platforms)
	return append(above, below...), err
}

// LastDigest returns the manifest of a tag. For a deleted tag, it returns the manifest that
// "undelete" would restore, or "".
func LastDigest(t *db.Tag) digest.Digest {
	for _, c := range append([]db.TagChange{t.TagChange}, t.History...) {
		if c.Digest != "" {
			return c.Digest
		}
	}
	return ""
}

// relation returns the neighbors of a manifest in one direction: either the indexes that list the
// manifest, or the manifests that it lists.
type relation func(ctx context.Context, d digest.Digest) ([]digest.Digest, error)

// closure returns the manifest start, and all manifests that can be reached from start by applying
// next repeatedly.
func closure(ctx context.Context, start digest.Digest, next relation) ([]digest.Digest, error) {
	seen := map[digest.Digest]bool{start: true}
	for queue := []digest.Digest{start}; len(queue) > 0; queue = queue[1:] {
		related, err := next(ctx, queue[0])
		if err != nil {
			return nil, err
		}
		for _, d := range related {
			if !seen[d] {
				seen[d] = true
				queue = append(queue, d)
			}
		}
	}
	return slices.Collect(maps.Keys(seen)), nil
}

// indexes returns the indexes that list the manifest d, or once did.
func (r resolver) indexes(ctx context.Context, d digest.Digest) ([]digest.Digest, error) {
	return r.db.ManifestBackrefs(ctx, r.repository, d)
}

// platforms returns the manifests that the index d lists. It returns none if d is not an index, or
// if d is deleted and can no longer be restored.
func (r resolver) platforms(ctx context.Context, d digest.Digest) (platforms []digest.Digest, err error) {
	rec, err := r.db.Records().Read(ctx, db.ManifestKey(r.repository, d))
	if err != nil {
		return nil, err
	}
	if !db.Visible(rec) && !db.Restorable(rec) {
		return nil, nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	if !db.IsIndex(m.MediaType) {
		return nil, nil
	}
	doc, err := r.db.Document(ctx, d, rec)
	if quorum.LostEverywhere(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, child := range doc.Manifests {
		platforms = append(platforms, child.Digest)
	}
	return platforms, nil
}
