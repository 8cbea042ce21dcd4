package mirror

import (
	"context"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// headTimeout limits a HEAD that a download can do without. An upstream that is itself a cache may
// answer only after it has downloaded the whole blob.
const headTimeout = 5 * time.Second

// promptSize returns the size that upstream promptly states for a blob of a repository, or -1.
func (m *Mirror) promptSize(ctx context.Context, repository string, d digest.Digest) int64 {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	size, err := m.up.Head(ctx, repository, d)
	if err != nil {
		return -1
	}
	return size
}

// share joins the leader of the blob, if there is one, and returns the mounted blob. It returns nil
// if the download has to fetch the blob itself, so a leader's failure is never a joiner's answer.
func (d *download) share(ctx context.Context) *images.Blob {
	// Clients may have read a failed leader's data, so the download must not switch to other data.
	for d.part == nil && ctx.Err() == nil {
		leader := d.electLeader()
		if leader == d || !d.confirmForJoining(ctx) {
			return nil
		}
		if leader.watch(ctx, d.relay) == nil {
			return d.m.mounted(ctx, d.repository, d.digest)
		}
	}
	return nil
}

// electLeader returns the leader of the blob, which is d if there was none.
func (d *download) electLeader() *download {
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	if d.m.leaders[d.digest] == nil {
		d.m.leaders[d.digest] = d
	}
	return d.m.leaders[d.digest]
}

// confirmForJoining reports whether upstream has the blob in the download's own repository. Without
// that proof, a client could read a private repository's blob by its digest.
func (d *download) confirmForJoining(ctx context.Context) bool {
	if d.size != unconfirmed {
		return true
	}
	size := d.m.promptSize(ctx, d.repository, d.digest)
	if size >= 0 {
		d.confirm(size)
	}
	return size >= 0
}

// relay passes a leader's data on to the clients of a joiner. They get the last byte only from the
// mounted blob.
func (d *download) relay(data *images.Blob) {
	d.hasHeaders.Store(true)
	if !isVerified(data) {
		d.publishPart(data)
	}
}

// inherit begins the upload with the data that a failed leader has relayed. The digest then covers
// the very bytes that clients have read.
func (u *upload) inherit(ctx context.Context, relayed *images.Blob) error {
	content := relayed.Reader(ctx, 0, relayed.Size)
	defer content.Close()
	_, err := u.m.cache.appendUpload(ctx, u.repository, u.id, 0, u.digest.Algorithm(), content)
	if err != nil {
		return err
	}
	u.have = relayed.Size
	u.storePartial = true
	return nil
}
