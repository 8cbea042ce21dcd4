package mirror

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// A legacy cache is a storage that used to cache a single registry, and therefore has
// names without the registry: library/alpine instead of docker.io/library/alpine. Its
// images are linked to the full name on their first request, so that nothing is downloaded
// again. Images that were later pushed to the short names are not used.

// legacyCache reports whether the storage used to be a cache of this upstream registry
// alone, and until when.
func (m *Mirror) legacyCache(ctx context.Context) (f images.LegacyUpstream, ok bool) {
	if m.cache.origin == "" {
		return f, false
	}
	f, err := m.LegacyUpstream(ctx)
	return f, err == nil && f.Origin == Origin(m.opt.URL)
}

// legacyManifest copies a manifest from the legacy cache, and returns nil if it is not
// there.
func (m *Mirror) legacyManifest(ctx context.Context, repository string, d digest.Digest, tags ...string) *images.Manifest {
	f, ok := m.legacyCache(ctx)
	if !ok {
		return nil
	}
	have, err := m.Store.Manifest(ctx, repository, d)
	if err != nil || !have.Pushed.Before(f.Until) {
		return nil
	}
	return m.storeManifest(ctx, repository, have, nil, tags...)
}

// legacyTag copies a tag and its manifest from the legacy cache, and returns nil if the
// tag is not there.
func (m *Mirror) legacyTag(ctx context.Context, repository, tag string) *images.Manifest {
	f, ok := m.legacyCache(ctx)
	if !ok {
		return nil
	}
	t, err := m.Tag(ctx, repository, tag)
	if err != nil || !t.Set.Before(f.Until) || m.checkPublic(ctx, repository, images.ErrManifestUnknown) != nil {
		return nil
	}
	have, err := m.coalesce(ctx, newTagTimeout, "former "+repository+":"+tag, func(ctx context.Context) (any, error) {
		if have, err := m.cache.tagged(ctx, repository, tag); err == nil {
			return have, nil
		}
		return m.legacyManifest(ctx, repository, t.Digest, tag), nil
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

// legacyBlob links a blob from the legacy cache, and returns nil if it is not there.
func (m *Mirror) legacyBlob(ctx context.Context, repository string, d digest.Digest) *images.Blob {
	f, ok := m.legacyCache(ctx)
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
