package mirror

import (
	"context"
	"io"
	"mime"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

const (
	// headTimeout limits a request for a size that a download can do without. An upstream that is
	// itself a cache may answer only after it has downloaded the whole blob.
	headTimeout = 5 * time.Second
	// plainGetTTL is how long a successful plain GET allows other requests for an unlisted blob.
	plainGetTTL = 10 * time.Minute
	// vouchTTL is how long an image's manifest vouches for its blobs.
	vouchTTL = 24 * time.Hour
	// maxVouchingValues limits the JSON values in a manifest that vouches for its blobs.
	maxVouchingValues = 10_000
)

// sizeRequest is a request for a blob's size that clients share.
type sizeRequest struct {
	waiters *waiters
	done    chan struct{} // closed once size and err are valid
	size    int64
	err     error
}

// upstreamSize is like requestSize, but clients that wait for the same blob share one request.
func (m *Mirror) upstreamSize(ctx context.Context, repository string, d digest.Digest) (int64, error) {
	m.mu.Lock()
	running := m.downloads[blobKey(repository, d)]
	m.mu.Unlock()
	if running != nil {
		return running.confirmedSize(ctx)
	}
	r := m.joinSizeRequest(repository, d)
	if r == nil {
		return 0, context.Canceled
	}
	defer r.waiters.add()()
	select {
	case <-r.done:
		return r.size, r.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// joinSizeRequest returns the running request for a blob's size, and starts it if necessary. It
// returns nil if the Mirror is closed.
func (m *Mirror) joinSizeRequest(repository string, d digest.Digest) *sizeRequest {
	key := blobKey(repository, d)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil
	}
	if running := m.sizeRequests[key]; running != nil {
		return running
	}
	ctx, stop := context.WithCancelCause(m.ctx)
	r := &sizeRequest{done: make(chan struct{}), waiters: newWaiters(func() { stop(m.up.Failed(errAbandoned)) })}
	m.sizeRequests[key] = r
	m.wg.Go(func() {
		defer close(r.done)
		defer stop(nil)
		r.size, r.err = m.requestSize(ctx, repository, d)
		if r.err != nil && ctx.Err() != nil {
			r.err = context.Cause(ctx)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.sizeRequests, key)
	})
	return r
}

// requestSize confirms a blob, and returns the size in bytes that upstream states, or -1.
func (m *Mirror) requestSize(ctx context.Context, repository string, d digest.Digest) (int64, error) {
	if m.needsPlainGet(repository, d) {
		return m.sizeByPlainGet(ctx, repository, d)
	}
	return m.up.Size(ctx, repository, d)
}

// promptSize is like requestSize, but returns -1 if upstream fails or does not answer promptly.
func (m *Mirror) promptSize(ctx context.Context, repository string, d digest.Digest) int64 {
	if !m.needsPlainGet(repository, d) {
		return m.headSize(ctx, repository, d)
	}
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	size, err := m.sizeByPlainGet(ctx, repository, d)
	if err != nil {
		return -1
	}
	return size
}

// headSize returns the size that upstream promptly states in its response to a HEAD, or -1.
func (m *Mirror) headSize(ctx context.Context, repository string, d digest.Digest) int64 {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	size, err := m.up.Head(ctx, repository, d)
	if err != nil {
		return -1
	}
	return size
}

func (m *Mirror) sizeByPlainGet(ctx context.Context, repository string, d digest.Digest) (int64, error) {
	body, size, err := m.plainGet(ctx, repository, d)
	if err != nil {
		return 0, err
	}
	body.Close()
	if size <= 0 {
		return m.headSize(ctx, repository, d), nil
	}
	return size, nil
}

// plainGet opens a whole blob, and remembers that upstream has served it.
func (m *Mirror) plainGet(ctx context.Context, repository string, d digest.Digest) (body io.ReadCloser, size int64, err error) {
	body, size, err = m.up.Download(ctx, repository, d, 0)
	if err == nil && m.opt.Credentials != nil {
		m.served.Put(blobKey(repository, d), struct{}{}, plainGetTTL)
	}
	return body, size, err
}

// needsPlainGet reports whether a HEAD or a ranged GET could publish a private blob. For these
// requests, zot links any blob that the login may read into the named repository.
func (m *Mirror) needsPlainGet(repository string, d digest.Digest) bool {
	_, wasServed := m.served.Get(blobKey(repository, d))
	_, isVouchedFor := m.vouched.Get(blobKey(repository, d))
	return m.opt.Credentials != nil && !wasServed && !isVouchedFor
}

// imageConfigTypes maps the media type of an image's manifest to that of its configuration.
var imageConfigTypes = map[string]string{
	v1.MediaTypeImageManifest:                              v1.MediaTypeImageConfig,
	"application/vnd.docker.distribution.manifest.v2+json": "application/vnd.docker.container.image.v1+json",
}

// vouchForBlobs remembers the configuration and the distributable layers of an image that upstream
// has just sent. zot accepts all other references without having the blob in the repository.
//
// The manifest is read as zot reads it: by its Content-Type, and with case-insensitive field names.
// A stored manifest cannot vouch, because its own field mediaType has replaced the Content-Type.
func (m *Mirror) vouchForBlobs(repository string, received *images.Manifest) {
	servedAs, _, _ := mime.ParseMediaType(received.MediaType)
	configType, isImageType := imageConfigTypes[servedAs]
	if m.opt.Credentials == nil || !isImageType {
		return
	}
	var image v1.Manifest
	if jsonlimit.Unmarshal(received.Content, &image, maxVouchingValues) != nil || image.Config.MediaType != configType {
		return
	}
	for _, blob := range append(image.Layers, image.Config) {
		isForeign := len(blob.URLs) > 0 || db.IsNonDistributable(blob.MediaType)
		if !isForeign && blob.Digest.Validate() == nil {
			m.vouched.Put(blobKey(repository, blob.Digest), struct{}{}, vouchTTL)
		}
	}
}
