package mirror

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// leaderTimeout is how long a confirmed joiner waits for upstream to answer the leader.
const leaderTimeout = 5 * time.Second

// share joins the leader of the blob, if there is one, and returns the mounted blob. It returns nil
// if the download has to fetch the blob itself, so a leader's failure is never a joiner's answer.
func (d *download) share(ctx context.Context) *images.Blob {
	// Clients may have read a failed leader's data, so the download must not switch to other data.
	for d.part == nil && ctx.Err() == nil {
		leader, isSubstitute := d.electLeader()
		if leader == d || !d.confirmForJoining(ctx) {
			return nil
		}
		// A substitute is not replaced in turn. Otherwise, an upstream that is slow for every GET
		// would send the blob once for each repository.
		if !isSubstitute && leader.staysUnanswered(ctx) {
			if b := d.m.mounted(ctx, d.repository, d.digest); b != nil {
				return b // A substitute has finished meanwhile.
			}
			d.replaceLeader(leader)
			continue
		}
		if leader.watch(ctx, d.relay) == nil {
			return d.m.mounted(ctx, d.repository, d.digest)
		}
	}
	return nil
}

// electLeader returns the leader of the blob, which is d if there was none.
func (d *download) electLeader() (leader *download, isSubstitute bool) {
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	if d.m.leaders[d.digest] == nil {
		d.m.leaders[d.digest] = d
	}
	leader = d.m.leaders[d.digest]
	return leader, leader.isSubstitute
}

// staysUnanswered reports whether a leader still waits for upstream's headers after leaderTimeout.
func (d *download) staysUnanswered(ctx context.Context) bool {
	defer d.waiters.add()()
	select {
	case <-time.After(leaderTimeout):
		return true
	case <-d.answered:
	case <-d.done:
	case <-ctx.Done():
	}
	return false
}

// replaceLeader makes d the leader, unless another joiner has already replaced old. The old leader
// continues for its own clients.
func (d *download) replaceLeader(old *download) {
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	if d.m.leaders[d.digest] == old {
		d.m.leaders[d.digest] = d
		d.isSubstitute = true
	}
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
	d.markAnswered()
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
