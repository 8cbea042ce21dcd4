package mirror

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// A legacy cache is a storage that used to cache a single registry. Its old images have short
// names, such as library/alpine instead of docker.io/library/alpine. When such an image is first
// requested under its full name, it is linked to that name, so that nothing is downloaded again.
// This applies only to images that were stored before the configuration changed, and not to images
// that clients have pushed to the short names since then.

// legacyCache reports whether the storage was formerly configured to cache only this mirror's
// upstream registry, and so holds images under names without a registry prefix. If so, f.Until is
// the time at which that configuration ended. The result is false if the repository's old content
// must stay private.
func (m *Mirror) legacyCache(ctx context.Context, repository string) (f images.LegacyUpstream, ok bool) {
	if m.cache.origin == "" {
		return f, false
	}
	f, err := m.LegacyUpstream(ctx)
	wasProxy := err == nil && f.Origin == remote.Origin(m.opt.URL)
	return f, wasProxy && m.checkMarkOf(ctx, repository, repository, images.ErrNameUnknown) == nil
}

// legacyManifest reuses a manifest from the time when the storage cached only this upstream
// registry. It copies the manifest from its old repository, such as library/alpine, to the
// repository with the full name, such as docker.io/library/alpine. It returns nil if the old
// repository does not have the manifest.
func (m *Mirror) legacyManifest(ctx context.Context, repository string, d digest.Digest, tags ...string) *images.Manifest {
	f, ok := m.legacyCache(ctx, repository)
	if !ok {
		return nil
	}
	have, err := m.Store.Manifest(ctx, repository, d)
	if err != nil || !have.Pushed.Before(f.Until) {
		return nil
	}
	return m.storeManifest(ctx, repository, have, nil, tags...)
}

// legacyTag reuses a tag from the time when the storage cached only this upstream registry. It
// copies the tag and its manifest from the old repository, such as library/alpine, to the
// repository with the full name. It returns nil if the old repository does not have the tag.
func (m *Mirror) legacyTag(ctx context.Context, repository, tag string) *images.Manifest {
	f, ok := m.legacyCache(ctx, repository)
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

// legacyBlob reuses a blob from the time when the storage cached only this upstream registry. It
// links the blob from its old repository, such as library/alpine, into the repository with the full
// name. It returns nil if the old repository does not have the blob.
func (m *Mirror) legacyBlob(ctx context.Context, repository string, d digest.Digest) *images.Blob {
	f, ok := m.legacyCache(ctx, repository)
	if !ok {
		return nil
	}
	have, err := m.Blob(ctx, repository, d)
	if err != nil || !have.Pushed.Before(f.Until) {
		return nil
	}
	if m.opt.ReadOnly || m.cache.markIfListed(ctx, repository) != nil {
		return have
	}
	if b, err := m.Mount(ctx, m.cache.name(repository), repository, d, ""); err == nil {
		m.cache.space.Keep(ctx, m.cache.part(repository, d, b.Size))
		return b
	}
	return have
}
