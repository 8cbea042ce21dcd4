package running

import (
	"context"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Images maps each running manifest of a repository to the sorted environments that run it. A
// manifest runs if its digest or one of its tags was reported. The indexes that list such a
// manifest also count as running, and so do the platform manifests of a reported index. The result
// may include deleted manifests. Images costs a few reads for each running image, and no read if
// the repository has no running image.
func (l *List) Images(ctx context.Context, repository string) (map[digest.Digest][]string, error) {
	return l.resolve(ctx, repository, entry.runs)
}

// resolve is like Images, but takes into account exactly the entries for which selected returns
// true.
func (l *List) resolve(ctx context.Context, repository string, selected func(entry) bool) (map[digest.Digest][]string, error) {
	byReference := make(map[string][]string)
	for e := range l.entries(repository + separator) {
		if selected(e) {
			byReference[e.reference] = append(byReference[e.reference], e.environment)
		}
	}
	references := slices.Collect(maps.Keys(byReference))
	manifests := make([][]digest.Digest, len(references))
	err := concurrently(ctx, len(references), func(ctx context.Context, i int) (err error) {
		manifests[i], err = l.manifestsOf(ctx, repository, references[i])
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

// manifestsOf returns the manifests that a running tag or digest protects: the manifest that it
// names, the indexes above that manifest, and, for an index, the manifests below it.
func (l *List) manifestsOf(ctx context.Context, repository, reference string) ([]digest.Digest, error) {
	d := digest.Digest(reference)
	if !isDigest(reference) {
		t, err := l.images.DB().ReadTag(ctx, repository, reference)
		if err != nil {
			return nil, err
		}
		d = lastDigest(t)
	}
	if d == "" {
		return nil, nil
	}
	// A pod may pull an index while its runtime reports only the platform manifest.
	above, err := closure(ctx, repository, d, l.images.ManifestBackrefs)
	if err != nil {
		return nil, err
	}
	below, err := closure(ctx, repository, d, l.platforms)
	return append(above, below...), err
}

// lastDigest returns the manifest of a tag. For a deleted tag, it returns the manifest that
// "undelete" would restore, or "".
func lastDigest(t *db.Tag) digest.Digest {
	for _, c := range append([]db.TagChange{t.TagChange}, t.History...) {
		if c.Digest != "" {
			return c.Digest
		}
	}
	return ""
}

// relation returns the neighbors of a manifest in one direction: either the indexes that list the
// manifest, or the manifests that it lists.
type relation func(ctx context.Context, repository string, d digest.Digest) ([]digest.Digest, error)

// closure returns the manifest start, and all manifests that can be reached from start by applying
// next repeatedly.
func closure(ctx context.Context, repository string, start digest.Digest, next relation) ([]digest.Digest, error) {
	seen := map[digest.Digest]bool{start: true}
	for queue := []digest.Digest{start}; len(queue) > 0; queue = queue[1:] {
		related, err := next(ctx, repository, queue[0])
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

// platforms returns the manifests that the index d lists. It returns none if d is not an index, or
// if d is deleted and can no longer be restored.
func (l *List) platforms(ctx context.Context, repository string, d digest.Digest) (platforms []digest.Digest, err error) {
	rec, err := l.images.DB().Records().Read(ctx, db.ManifestKey(repository, d))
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
	doc, err := l.images.DB().Document(ctx, d, rec)
	if images.IsLost(err) {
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

// Guard tells a job that deletes images, such as retention, which manifests it must keep. Use a new
// Guard for each run of the job: its cached results are refreshed when the list of running images
// changes, but not when a tag moves. The zero value is ready to use. A Guard is not safe for
// concurrent use.
type Guard struct {
	version listVersion
	// protected caches, for each repository, the protected manifests and the environments that use
	// them.
	protected map[string]map[digest.Digest][]string
}

// listVersion identifies a version of the list of running images, so that a Guard notices changes.
type listVersion struct {
	newest  format.Timestamp
	entries int
}

// Protects reports whether a manifest belongs to a running image (see List.Images), or is kept for
// a rollback. Call it right before each deletion. It rereads the list, so that reports that arrive
// during a long job take effect.
func (g *Guard) Protects(ctx context.Context, s *images.Store, repository string, d digest.Digest) (bool, error) {
	l, err := Read(ctx, s)
	switch {
	case err != nil:
		return false, err
	case l.Damaged(): // Entries may be lost, so every image counts as running.
		return true, nil
	case l.Empty():
		*g = Guard{}
		return false, nil
	}
	if version := (listVersion{l.list.Newest(), l.list.Len()}); version != g.version {
		*g = Guard{version, make(map[string]map[digest.Digest][]string)}
	}
	protected, known := g.protected[repository]
	if !known {
		protected, err = l.resolve(ctx, repository, func(entry) bool { return true })
		if err != nil {
			return false, err
		}
		g.protected[repository] = protected
	}
	return protected[d] != nil, nil
}
