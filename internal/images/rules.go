package images

import (
	"context"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// putQuota tracks the quota that a manifest push has reserved.
type putQuota struct {
	claim *db.Claim // nil until the quota is reserved, and after a batch has confirmed it
	mu    sync.Mutex
	// timestamps maps each blob, manifest, and tag that the push counts towards the quota to the
	// timestamp of its record. The keys come from db.QuotaItem.Entry.
	timestamps map[string]format.Timestamp
	blobs      []db.QuotaItem // the blobs of the manifest that still need a claim
}

// TryClaim claims quota for the items as a push would, and withdraws the claim. It fails with
// *PolicyError if they do not fit. Unlike CheckQuota, it counts running pushes too.
func (s *Store) TryClaim(ctx context.Context, repository string, items []db.QuotaItem) error {
	if len(items) == 0 {
		return nil
	}
	ctx, cancel := s.db.Detach(ctx) // A canceled request must still withdraw its claim.
	defer cancel()
	claim, err := s.db.Claim(ctx, repository, items...)
	if err != nil {
		return err
	}
	return claim.Withdraw(ctx)
}

func (p *put) claim(ctx context.Context, items ...db.QuotaItem) (*db.Claim, error) {
	if p.restore != nil && p.restore.requested {
		return p.store.db.ClaimForUndo(ctx, p.repository, items...)
	}
	return p.store.db.Claim(ctx, p.repository, items...)
}

// claimQuota reserves quota for the manifest, its tags, and those of its blobs that may not count
// yet, for example because they were pushed before the quota existed.
func (p *put) claimQuota(ctx context.Context) (err error) {
	q := &p.quota
	if q.claim != nil || len(p.store.db.Rules().Scopes(p.repository)) == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	items := append([]db.QuotaItem{{Kind: db.ItemManifest, Repository: p.repository, Digest: p.Digest, Size: int64(len(p.Content))}}, q.blobs...)
	for _, name := range p.Tags {
		items = append(items, p.tagItem(name))
	}
	q.claim, err = p.claim(ctx, items...)
	if err != nil {
		return err
	}
	q.blobs = nil
	return nil
}

// countRelinked counts the blobs for which claimQuota needed no claim, but that were linked to the
// repository again since. The registry that linked them may lack the quota.
func (p *put) countRelinked(ctx context.Context) error {
	q := &p.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.blobs) == 0 {
		return nil
	}
	claim, err := p.claim(ctx, q.blobs...)
	if err != nil {
		return err
	}
	q.blobs = nil
	return claim.Confirm(ctx, q.timestampOf)
}

func (q *putQuota) timestampOf(t *db.QuotaItem) format.Timestamp { return q.timestamps[t.Entry()] }

func (p *put) blobItem(d digest.Digest, blob *format.Record) db.QuotaItem {
	item := db.QuotaItem{Kind: db.ItemBlob, Repository: p.repository, Digest: d}
	if blob != nil {
		item.Size = blob.Size()
	}
	return item
}

// reviveLink clears the mark for deletion of a blob's link. It needs a claim of its own, because
// the deletion may have begun after claimQuota, and may remove the blob from the ledgers.
func (p *put) reviveLink(ctx context.Context, d digest.Digest, link, blob *format.Record) (*format.Record, error) {
	claim, err := p.claim(ctx, p.blobItem(d, blob))
	if err != nil {
		return nil, err
	}
	return p.store.db.Link(ctx, p.repository, d, link, claim, "")
}

func (p *put) tagItem(name string) db.QuotaItem {
	return db.QuotaItem{Kind: db.ItemTag, Repository: p.repository, Tag: name}
}

// countTags remembers the timestamps of the tags' records. confirmation later gives the tags'
// entries in the quota ledger the same timestamps.
func (p *put) countTags(tags []*db.Tag, changes []tagChange) {
	q := &p.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	count := func(name string, rec *format.Record) {
		if rec != nil {
			item := p.tagItem(name)
			q.record(&item, rec.Timestamp)
		}
	}
	for _, t := range tags {
		count(t.Name, t.Record)
	}
	for _, c := range changes {
		count(c.tag.Name, c.rec)
	}
}

// record remembers that the record of the item t has the timestamp since. confirmation later gives
// the item's ledger entry the same timestamp. The result is true if the item was already known.
// q.mu must be held.
func (q *putQuota) record(t *db.QuotaItem, since format.Timestamp) (known bool) {
	if q.timestamps == nil {
		q.timestamps = make(map[string]format.Timestamp)
	}
	_, known = q.timestamps[t.Entry()]
	q.timestamps[t.Entry()] = since
	return known
}

// countBlob notes one of the manifest's blobs, so that the request later reserves quota for the
// blob. It does nothing if the blob already counts.
func (p *put) countBlob(d digest.Digest, link, blob *format.Record) {
	t := p.blobItem(d, blob)
	if p.store.db.Counts(t, link.Timestamp) {
		return
	}
	p.quota.mu.Lock()
	defer p.quota.mu.Unlock()
	if !p.quota.record(&t, link.Timestamp) {
		p.quota.blobs = append(p.quota.blobs, t)
	}
}

// confirmation returns the step that replaces the request's quota reservation with permanent ledger
// entries. It must follow the writes of the manifest and its tags.
func (p *put) confirmation(rec *format.Record) store.Step {
	q := &p.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	q.record(&db.QuotaItem{Kind: db.ItemManifest, Repository: p.repository, Digest: p.Digest}, rec.Timestamp)
	return q.claim.Confirmation(q.timestampOf)
}
