package mirror

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// blobsOf lists the blobs of a manifest, except for foreign layers. It tolerates invalid manifests,
// because the mirror passes such manifests on to clients even though the storage refuses to store
// them.
func blobsOf(m *images.Manifest) []v1.Descriptor {
	doc := m.Document()
	list := doc.Blobs()
	for _, d := range doc.Manifests { // the index of a BuildKit cache lists blobs instead of manifests
		if isBlobType(d.MediaType) {
			list = append(list, d)
		}
	}
	return slices.DeleteFunc(list, func(d v1.Descriptor) bool { return len(d.URLs) > 0 })
}

// isBlobType reports whether an index entry with this media type is a blob rather than a manifest.
// The index of a BuildKit cache lists such blobs: its layers and its configuration.
func isBlobType(mediaType string) bool {
	return strings.Contains(mediaType, ".tar") || strings.HasPrefix(mediaType, "application/vnd.buildkit.cacheconfig.")
}

// fetchBlobs stores the blobs of a manifest, skipping blobs whose size in bytes exceeds the given
// limit.
func (m *Mirror) fetchBlobs(ctx context.Context, repository string, of *images.Manifest, limit int64) error {
	for _, b := range blobsOf(of) {
		if b.Size > limit {
			continue
		}
		if err := m.fetchBlob(ctx, repository, b.Digest, func(int64) {}); err != nil {
			return err
		}
	}
	return nil
}

// fetchBlob waits until a blob is stored. cached is a progress callback, which receives the number
// of bytes that have arrived so far.
func (m *Mirror) fetchBlob(ctx context.Context, repository string, d digest.Digest, cached func(int64)) error {
	b, err := m.blob(ctx, images.BlobRequest{Repository: repository, Digest: d, WillRead: true})
	if err != nil {
		return err
	}
	repository = m.up.Name(repository)
	if have, err := m.cache.blob(ctx, repository, d); err == nil && have.Size == b.Size {
		cached(b.Size)
		return nil
	}
	if _, passing := m.proxyOnly.Get(blobKey(repository, d)); passing || m.opt.ReadOnly {
		return fmt.Errorf("%s: %w", d, ErrNotKept)
	}
	// b.Size may come from a manifest, so it is not the download's size.
	return m.download(repository, d, unconfirmed).watch(ctx, func(data *images.Blob) { cached(data.Size) })
}

// watch waits until the whole blob is downloaded, and calls grown whenever more data has arrived.
func (d *download) watch(ctx context.Context, grown func(*images.Blob)) error {
	for offset := int64(0); ; {
		data, err := d.after(ctx, offset)
		if err != nil {
			return err
		}
		grown(data)
		if isVerified(data) {
			return nil
		}
		offset = data.Size
	}
}

// parentManifest returns a stored manifest of the repository that refers to a blob. It returns nil
// if there is none, or if the storage fails.
func (s cache) parentManifest(ctx context.Context, repository string, d digest.Digest) *images.Manifest {
	parent, err := s.store.Parent(ctx, s.name(repository), d)
	if err != nil {
		return nil
	}
	if parent == "" {
		return nil
	}
	image, err := s.manifest(ctx, repository, parent)
	if err != nil {
		return nil
	}
	return image
}

// listedSize returns the size that a cached manifest of the repository states for a blob.
func (m *Mirror) listedSize(ctx context.Context, repository string, d digest.Digest) (size int64, isListed bool) {
	image := m.cache.parentManifest(ctx, repository, d)
	if image == nil {
		return 0, false
	}
	for _, b := range blobsOf(image) {
		if b.Digest == d {
			return b.Size, true
		}
	}
	return 0, false
}
