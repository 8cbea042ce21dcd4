package mirror

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

const (
	// linkDelay and downloadDelay let a client's own requests go first.
	linkDelay     = time.Second
	downloadDelay = 5 * time.Second
	// wholeTTL is how long the pulls of a whole image cause no further search for missing blobs.
	wholeTTL = 10 * time.Second
)

// completion caches the layers that the clients of an image have not requested, because they had
// them already. Each step has its own queue, so that a large download delays no link.
type completion struct {
	m         *Mirror
	whole     expiring.Map[struct{}] // the manifests whose blobs were all found in the cache
	pulled    fetchQueue             // holds blobs, whereas the other queues hold manifests
	links     fetchQueue
	downloads fetchQueue
}

func newCompletion(m *Mirror) *completion {
	c := &completion{m: m}
	c.pulled = fetchQueue{m: m, what: "manifest", fetch: c.schedule}
	c.links = fetchQueue{m: m, what: "shared layers", fetch: c.link, delay: linkDelay}
	c.downloads = fetchQueue{m: m, what: "remaining layers", fetch: c.download, delay: downloadDelay}
	return c
}

// BlobPulled implements api.Completer.
func (m *Mirror) BlobPulled(repository string, d digest.Digest) {
	m.completion.pulled.add(m.up.Name(repository), d)
}

// BlobPulled implements api.Completer.
func (r *Registries) BlobPulled(repository string, d digest.Digest) {
	if m, name := r.find(context.Background(), repository); m != nil && m.has(name) {
		m.BlobPulled(name, d)
	}
}

// schedule queues the image of a pulled blob, unless that image is whole. Update checkers and lazy
// pulls fetch the configuration too, so only the pull of a layer leads to downloads.
func (c *completion) schedule(ctx context.Context, repository string, blob digest.Digest) error {
	image, err := c.m.pulledImageOf(ctx, repository, blob)
	if err != nil {
		return err
	}
	if image == nil || c.m.cache.isPushed(image) {
		return nil
	}
	key := blobKey(repository, image.Digest)
	if _, isWhole := c.whole.Get(key); isWhole {
		return nil
	}
	isWhole, err := c.m.hasBlobs(ctx, repository, image)
	if err != nil {
		return err
	}
	if isWhole {
		c.whole.Put(key, struct{}{}, wholeTTL)
		return nil
	}
	c.links.add(repository, image.Digest)
	if blob != image.Document().Config.Digest {
		c.downloads.add(repository, image.Digest)
	}
	return nil
}

// link mounts the missing blobs of an image that other repositories hold.
func (c *completion) link(ctx context.Context, repository string, d digest.Digest) error {
	_, missing, err := c.missingBlobs(ctx, repository, d)
	if err != nil {
		return err
	}
	for _, b := range missing {
		source, err := c.m.MountSource(ctx, c.m.cache.mountSources(ctx, b.Digest), b.Digest)
		if err != nil {
			return err
		}
		if source == "" {
			continue
		}
		err = c.request(ctx, newTagTimeout, func(ctx context.Context) error {
			// The lookup mounts the blob, once upstream has confirmed it for this repository.
			_, err := c.m.blob(ctx, images.BlobRequest{Repository: repository, Digest: b.Digest})
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// download fetches the missing blobs of an image, one at a time, and skips those that do not fit.
func (c *completion) download(ctx context.Context, repository string, d digest.Digest) error {
	image, missing, err := c.missingBlobs(ctx, repository, d)
	if err != nil {
		return err
	}
	for _, b := range missing {
		if c.isDownloading(repository, missing) { // A client is waiting, and needs the bandwidth.
			c.downloads.add(repository, d)
			return nil
		}
		part := c.m.cache.part(repository, b.Digest, b.Size)
		part.Image = blobSizes(image)
		err := c.m.cache.space.CheckFits(ctx, part)
		if err == nil {
			err = c.request(ctx, updateTimeout, func(ctx context.Context) error {
				return c.m.fetchBlob(ctx, repository, b.Digest, func(int64) {})
			})
		}
		isSkipped := errors.Is(err, mirrorcache.ErrNoSpace) || errors.Is(err, ErrNotKept)
		if err != nil && !isSkipped {
			return err
		}
	}
	return nil
}

// missingBlobs returns a cached manifest, and those of its blobs that the repository lacks.
func (c *completion) missingBlobs(ctx context.Context, repository string, d digest.Digest) (image *images.Manifest, missing []v1.Descriptor, err error) {
	if err := c.awaitSpareRequests(ctx); err != nil { // The image may be removed during a pause.
		return nil, nil, err
	}
	image, err = c.m.cache.manifest(ctx, repository, d)
	if err != nil {
		return nil, nil, err
	}
	for _, b := range blobsOf(image) {
		_, err := c.m.cache.blob(ctx, repository, b.Digest)
		if errors.Is(err, images.ErrBlobUnknown) {
			missing = append(missing, b)
		} else if err != nil {
			return nil, nil, err
		}
	}
	return image, missing, nil
}

func (c *completion) isDownloading(repository string, blobs []v1.Descriptor) bool {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return slices.ContainsFunc(blobs, func(b v1.Descriptor) bool { return c.m.downloads[blobKey(repository, b.Digest)] != nil })
}

// request calls send with a timeout, as soon as upstream has requests to spare.
func (c *completion) request(ctx context.Context, timeout time.Duration, send func(context.Context) error) error {
	if err := c.awaitSpareRequests(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := send(ctx)
	c.m.pauseIfLimited(err)
	return err
}

func (c *completion) awaitSpareRequests(ctx context.Context) error {
	for !c.m.hasSpareRequests() {
		if err := sleep.For(ctx, minPause); err != nil {
			return err
		}
	}
	return nil
}
