package mirror

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// pullOrder tells for which image a client wants a blob, which its request does not say. The stored
// times of pulls are too coarse for that.
type pullOrder struct {
	last memo.Cache[string, format.Timestamp] // when this process has served each manifest
}

func (o *pullOrder) record(repository string, manifest digest.Digest, now format.Timestamp) {
	key, weight := blobKey(repository, manifest), 1
	if _, isKnown := o.last.Get(key); isKnown {
		weight = 0
	}
	o.last.Put(key, now, weight)
}

// latestFirst sorts the manifests in a blob's back-references by their last pull. Storing a
// manifest counts as a pull, because another member of a cluster may have served it.
func (o *pullOrder) latestFirst(repository string, backrefs *store.List) []digest.Digest {
	pulled := make(map[digest.Digest]format.Timestamp)
	for e := range backrefs.All() {
		if manifest, _, err := db.ParseBackref(e.Name); err == nil && manifest != "" {
			served, _ := o.last.Get(blobKey(repository, manifest))
			pulled[manifest] = max(served, e.Timestamp)
		}
	}
	return slices.SortedFunc(maps.Keys(pulled), func(a, b digest.Digest) int { return cmp.Compare(pulled[b], pulled[a]) })
}

// pulledImageOf returns the most recently pulled manifest that lists a blob. It returns nil if
// there is none, or if it belongs to an artifact, of which a client may want only a single file.
func (m *Mirror) pulledImageOf(ctx context.Context, repository string, blob digest.Digest) (*images.Manifest, error) {
	backrefs, err := m.Records().List(ctx, db.BackrefList(m.cache.name(repository), blob))
	if err != nil {
		return nil, err
	}
	for _, d := range m.pullOrder.latestFirst(repository, backrefs) {
		manifest, err := m.cache.manifest(ctx, repository, d)
		switch {
		case errors.Is(err, images.ErrManifestUnknown):
		case err != nil:
			return nil, err
		case isImage(manifest):
			return manifest, nil
		default:
			return nil, nil
		}
	}
	return nil, nil
}

// isImage reports whether a manifest has the configuration of a container image.
func isImage(manifest *images.Manifest) bool {
	config := manifest.Document().Config
	return config != nil && slices.Contains(slices.Collect(maps.Values(imageConfigTypes)), config.MediaType)
}
