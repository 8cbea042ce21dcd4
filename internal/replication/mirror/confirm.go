package mirror

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

const (
	// headTimeout limits a request for a size that a download can do without. An upstream that is
	// itself a cache may answer only after it has downloaded the whole blob.
	headTimeout = 5 * time.Second
	// plainGetTTL is how long a successful plain GET allows other requests for an unlisted blob.
	plainGetTTL = 10 * time.Minute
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
	if m.needsPlainGet(ctx, repository, d) {
		return m.sizeByPlainGet(ctx, repository, d)
	}
	return m.up.Size(ctx, repository, d)
}

// promptSize is like requestSize, but returns -1 if upstream fails or does not answer promptly.
func (m *Mirror) promptSize(ctx context.Context, repository string, d digest.Digest) int64 {
	if !m.needsPlainGet(ctx, repository, d) {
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
func (m *Mirror) needsPlainGet(ctx context.Context, repository string, d digest.Digest) bool {
	if m.opt.Credentials == nil {
		return false
	}
	if _, wasServed := m.served.Get(blobKey(repository, d)); wasServed {
		return false
	}
	return !m.isListed(ctx, repository, d)
}

// isListed reports whether a cached manifest of the repository lists a blob as its configuration or
// as a distributable layer. Upstream accepts other references without having the blob.
func (m *Mirror) isListed(ctx context.Context, repository string, d digest.Digest) bool {
	image := m.parentManifest(ctx, repository, d)
	if image == nil || m.cache.isPushed(image) {
		return false
	}
	doc := image.Document()
	if doc.Config == nil {
		return false
	}
	return doc.Config.Digest == d || slices.ContainsFunc(doc.Layers, func(layer v1.Descriptor) bool {
		return layer.Digest == d && len(layer.URLs) == 0 && !db.IsNonDistributable(layer.MediaType)
	})
}
