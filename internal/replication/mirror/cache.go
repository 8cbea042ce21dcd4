package mirror

import (
	"context"
	"io"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

// cache is a view of the storage that shows only the images of one upstream registry. The view
// addresses these images by the repository names that they have upstream.
type cache struct {
	store *images.Store
	// origin is the prefix of the names in the storage, such as docker.io in
	// docker.io/library/alpine. It is empty if the storage holds images of this upstream registry
	// only.
	origin string
	space  *mirrorcache.Cache // nil if the size of the cache is not tracked

	marks   *marks
	private func(repository string) bool // Options.Private
	// hidesPushed makes the view omit what did not come from upstream (see pushed.go).
	hidesPushed bool
}

func (s cache) name(repository string) string {
	if s.origin == "" {
		return repository
	}
	return s.origin + "/" + repository
}

// upstreamName converts a repository's name in the storage, such as docker.io/library/alpine, to
// its name upstream, such as library/alpine.
func (s cache) upstreamName(name string) string { return strings.TrimPrefix(name, s.origin+"/") }

// isPushed reports whether a manifest was pushed to this registry, rather than fetched from
// upstream. The mirror never replaces or deletes a pushed manifest because of a change upstream.
func (s cache) isPushed(m *images.Manifest) bool { return s.origin != "" && m.Origin != s.origin }

// check returns an error if the storage is dedicated to caching a different upstream registry.
func (s cache) check(ctx context.Context) error {
	if s.origin != "" {
		// The storage is not dedicated to one upstream registry. Each manifest records which
		// registry it came from, so there is nothing to check.
		return nil
	}
	return s.store.CheckOrigin(ctx)
}

func (s cache) manifest(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error) {
	return s.unlessHidden(s.store.Manifest(ctx, s.name(repository), d))
}

func (s cache) tagged(ctx context.Context, repository, tag string) (*images.Manifest, error) {
	return s.unlessHidden(s.store.Tagged(ctx, s.name(repository), tag))
}

func (s cache) deleteTag(ctx context.Context, way permit.Way, repository, name string) error {
	tag, err := s.store.Gate(permit.Actor{Way: way}).PermitTag(ctx, s.name(repository), name)
	if err == nil {
		_, err = tag.Delete(ctx)
	}
	return err
}

// deleteRefused deletes a manifest that upstream refuses.
func (s cache) deleteRefused(ctx context.Context, repository string, d digest.Digest) error {
	manifest, err := s.store.Gate(permit.Actor{Way: permit.Refusal}).PermitManifest(ctx, s.name(repository), d)
	if err != nil {
		return err
	}
	return manifest.Delete(ctx)
}

// mayRun reports whether an image is running, or whether that is unknown.
func (s cache) mayRun(ctx context.Context, repository string, d digest.Digest) bool {
	runs, err := s.store.Gate(permit.Actor{Way: permit.Cache}).Spares(ctx, s.name(repository), d)
	return runs || err != nil
}

func (s cache) tags(ctx context.Context, repository, after string, n int) ([]string, bool, error) {
	if s.hidesLists(ctx, repository) {
		return nil, false, images.ErrNameUnknown
	}
	return s.store.Tags(ctx, s.name(repository), after, n)
}

func (s cache) referrers(ctx context.Context, repository string, d digest.Digest, artifactType string, after digest.Digest, n int) ([]v1.Descriptor, bool, error) {
	page, more, err := s.store.Referrers(ctx, s.name(repository), d, artifactType, after, n)
	if len(page) > 0 && s.hidesLists(ctx, repository) {
		return nil, false, nil
	}
	return page, more, err
}

func (s cache) pulled(repository string, d digest.Digest) {
	s.store.Pulled(s.name(repository), d)
	s.space.Pulled(s.name(repository), d)
}

func (s cache) blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	b, err := s.store.Blob(ctx, s.name(repository), d)
	if err != nil {
		return nil, err
	}
	if err := s.checkFetched(ctx, s.name(repository), d); err != nil {
		return nil, err
	}
	return b, nil
}

// mount links a blob into a repository from another cached repository of the same upstream
// registry. It does not look in any other repositories, which may hold private blobs. If it did,
// upstream could expose such a blob by claiming to have its digest.
//
// A repository counts as cached if its name begins with the upstream registry's name. That includes
// a repository that was pushed under such a name before the mirror was configured, unless the
// view hides pushed content.
func (s cache) mount(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	if err := s.markIfListed(ctx, repository); err != nil {
		return nil, err
	}
	b, err := s.store.MountAny(ctx, s.name(repository), s.mountSources(ctx, d), d, "")
	if err == nil {
		s.space.Keep(ctx, s.part(repository, d, b.Size))
	}
	return b, err
}

// mountSources selects the repositories that mount may use. It is nil if that is all of them.
func (s cache) mountSources(ctx context.Context, d digest.Digest) func(string) bool {
	if s.origin == "" {
		return nil
	}
	return func(name string) bool {
		return strings.HasPrefix(name, s.origin+"/") && s.checkFetched(ctx, name, d) == nil
	}
}

func (s cache) uploaded(ctx context.Context, repository, id string) (*images.Blob, error) {
	return s.store.Uploaded(ctx, s.name(repository), id)
}

func (s cache) appendUpload(ctx context.Context, repository, id string, offset int64, algorithm digest.Algorithm, r io.Reader) (images.Upload, error) {
	return s.store.Append(ctx, s.name(repository), id, offset, algorithm, r)
}

func (s cache) finish(ctx context.Context, repository, id string, offset int64, r io.Reader, d digest.Digest) (*images.Blob, error) {
	if err := s.markIfListed(ctx, repository); err != nil {
		return nil, err
	}
	return s.store.Finish(ctx, s.name(repository), id, offset, r, d, "")
}

func (s cache) cancel(ctx context.Context, repository, id string) error {
	return s.store.CancelUpload(ctx, s.name(repository), id)
}
