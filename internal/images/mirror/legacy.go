package mirror

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// A storage that was the cache of a single registry has images under names
// without the registry: library/alpine, not docker.io/library/alpine. They get
// the full name on the first request, so that nothing is downloaded again. Images
// that were later pushed to such names are not affected.

// former returns the storage's images from the time when it was a cache of only
// this registry; false if it never was.
func (m *Mirror) former(ctx context.Context) (f images.Former, ok bool) {
	if m.cache.origin == "" {
		return f, false
	}
	f, err := m.Former(ctx)
	return f, err == nil && f.Origin == Origin(m.opt.URL)
}

// formerManifest adds a manifest of that cache to a repository; nil if there is
// none.
func (m *Mirror) formerManifest(ctx context.Context, repository string, d digest.Digest, tags ...string) *images.Manifest {
	f, ok := m.former(ctx)
	if !ok {
		return nil
	}
	have, err := m.Store.Manifest(ctx, repository, d)
	if err != nil || !have.Pushed.Before(f.Until) {
		return nil
	}
	return m.keep(ctx, repository, have, nil, tags...)
}

// formerTag does the same for what a tag points to.
func (m *Mirror) formerTag(ctx context.Context, repository, tag string) *images.Manifest {
	f, ok := m.former(ctx)
	if !ok {
		return nil
	}
	t, err := m.Tag(ctx, repository, tag)
	if err != nil || !t.Set.Before(f.Until) || m.mayServe(ctx, repository, images.ErrManifestUnknown) != nil {
		return nil
	}
	have, err := m.once(ctx, newTagTimeout, "former "+repository+":"+tag, func(ctx context.Context) (any, error) {
		if have, err := m.cache.tagged(ctx, repository, tag); err == nil {
			return have, nil
		}
		return m.formerManifest(ctx, repository, t.Digest, tag), nil
	})
	if err != nil {
		return nil
	}
	found := have.(*images.Manifest)
	if found != nil {
		m.attachments.add(repository, found.Digest)
	}
	return found
}

// formerBlob does the same for a blob.
func (m *Mirror) formerBlob(ctx context.Context, repository string, d digest.Digest) *images.Blob {
	f, ok := m.former(ctx)
	if !ok {
		return nil
	}
	have, err := m.Store.Blob(ctx, repository, d)
	if err != nil || !have.Pushed.Before(f.Until) {
		return nil
	}
	if m.opt.ReadOnly {
		return have
	}
	if b, err := m.Mount(ctx, m.cache.name(repository), repository, d, ""); err == nil {
		m.cache.space.Keep(ctx, m.cache.part(repository, d, b.Size))
		return b
	}
	return have
}
