package mirror

import (
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// HidePushed makes the cache serve only what came from an upstream. It is for a public cache, whose
// storage may have accepted pushes before, or may get them from another process. It must be called
// before the first request and before any background work.
func (r *Registries) HidePushed() {
	r.hidesPushed = true
	for _, m := range r.mirrors {
		m.cache.hidesPushed = true
	}
}

// unlessHidden filters the result of reading a manifest.
func (s cache) unlessHidden(m *images.Manifest, err error) (*images.Manifest, error) {
	if err == nil && s.hidesPushed && s.isPushed(m) {
		return nil, images.ErrManifestUnknown
	}
	return m, err
}

// hidesLists reports whether a repository's stored tags and referrers must not be listed.
func (s cache) hidesLists(ctx context.Context, repository string) bool {
	return s.hidesPushed && s.marks.census.mayHavePushed(ctx, s.name(repository))
}

// checkFetched fails if a stored blob must be hidden. A blob records no origin, so it counts as
// fetched if the list of cached content or a cached manifest names it. name is the stored name.
func (s cache) checkFetched(ctx context.Context, name string, d digest.Digest) error {
	if !s.hidesPushed {
		return nil
	}
	item := db.QuotaItem{Kind: db.ItemBlob, Repository: name, Digest: d}
	if e, ok := s.store.Records().Known(db.MirroredList, item.Entry()); ok && !e.Dropped() {
		return nil // An outdated entry proves as much as a current one.
	}
	fetched, err := s.store.Records().SalvageList(ctx, db.MirroredList)
	if err != nil {
		return err
	}
	if fetched.Has(item.Entry()) {
		return nil
	}
	image := s.parentManifest(ctx, s.upstreamName(name), d)
	if image != nil && slices.ContainsFunc(blobsOf(image), func(b v1.Descriptor) bool { return b.Digest == d }) {
		return nil
	}
	return fmt.Errorf("%s: %w %s", d, images.ErrBlobUnknown, name)
}

// collidesWithHidden reports whether a pushed image has the digest or one of the tags of an image
// from upstream, which is then passed through.
func (s cache) collidesWithHidden(ctx context.Context, repository string, d digest.Digest, tags []string) bool {
	if !s.hidesPushed {
		return false
	}
	isPushed := func(m *images.Manifest, err error) bool { return err == nil && s.isPushed(m) }
	name := s.name(repository)
	return isPushed(s.store.Manifest(ctx, name, d)) ||
		slices.ContainsFunc(tags, func(tag string) bool { return isPushed(s.store.Tagged(ctx, name, tag)) })
}
