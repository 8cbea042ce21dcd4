package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// checkImmutable refuses to change an immutable tag. There is one exception: a tag that holds
// signatures or attestations, such as sha256-HEX.sig, may move to a manifest that only adds
// entries. That is needed because cosign adds a signature by replacing the manifest with one that
// has an additional layer.
func (p *put) checkImmutable(ctx context.Context, tags []*db.Tag) error {
	for _, t := range tags {
		if t.Digest == "" || t.Digest == p.Digest {
			continue
		}
		rule := p.store.db.Rules().ImmutableTag(p.repository, t.Name)
		if rule == nil {
			continue
		}
		refusal := immutableError(rule.Name, p.repository, t.Name, t.Digest)
		if !appendOnly(t.Name, p.Digest, p.doc) {
			return refusal
		}
		if extends, err := p.extends(ctx, t); err != nil {
			return err
		} else if !extends {
			refusal.Message += `; signatures and attestations can be added, but to replace them the rule needs except: ["sha256-*"]`
			return refusal
		}
	}
	return nil
}

// appendOnly reports whether a tag holds the attachments of another manifest, such as its
// signatures. Even if such a tag is immutable, it may move to a manifest that only adds entries. d
// and doc describe the manifest that the tag points to.
//
// appendOnly checks the manifest as well as the tag's name, because some tools publish runnable
// images under tags such as sha256-HEX. Adding a layer or a platform to such an image would change
// the code that runs.
func appendOnly(tag string, d digest.Digest, doc *db.Document) bool {
	subject := AttachedTo(tag)
	if subject == "" || subject == d {
		return false
	}
	if tag != DigestTag(subject) {
		return !doc.IsIndex()
	}
	return doc.IsIndex() && !slices.ContainsFunc(doc.Manifests, func(x v1.Descriptor) bool { return x.Platform != nil })
}

// extends reports whether the push only adds signatures or other attachments to the tag t. That is
// the case if the pushed manifest keeps every layer and child of the tag's current manifest.
//
// The descriptors must match entirely, not only in their digests. Otherwise, a push could remove a
// signature by changing the annotation in which cosign stores it, or hide an entry from verifiers
// by changing its media type or artifact type.
func (p *put) extends(ctx context.Context, t *db.Tag) (bool, error) {
	m, err := p.store.Manifest(ctx, p.repository, t.Digest)
	if errors.Is(err, ErrManifestUnknown) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	before, err := p.store.db.ParseManifest(m.Content, m.MediaType)
	if err != nil || !appendOnly(t.Name, t.Digest, before) {
		return false, nil //nolint:nilerr // the current manifest is unreadable or not an attachment, so the tag must not move
	}
	key := func(x v1.Descriptor) string {
		encoded, _ := json.Marshal(x) // cannot fail: a descriptor has only strings and numbers
		return string(encoded)
	}
	present := make(map[string]bool)
	for _, x := range slices.Concat(p.doc.Layers, p.doc.Manifests) {
		present[key(x)] = true
	}
	return !slices.ContainsFunc(slices.Concat(before.Layers, before.Manifests), func(x v1.Descriptor) bool { return !present[key(x)] }), nil
}

func immutableError(rule, repository, tag string, d digest.Digest) *db.PolicyError {
	return &db.PolicyError{Rule: rule, Message: fmt.Sprintf("rule %q: tag %s:%s is immutable and points to %s", rule, repository, tag, d)}
}

// awaitsDecision reports whether t is an immutable tag that is set for the first time. Concurrent
// pushes must then agree on the tag's manifest in a Paxos vote. Tags that hold attachments (see
// appendOnly) need no vote, because they may still change.
func (p *put) awaitsDecision(t *db.Tag) bool {
	return t.Digest == "" && !appendOnly(t.Name, p.Digest, p.doc) && p.store.db.Rules().ImmutableTag(p.repository, t.Name) != nil
}

// decideImmutable uses Paxos to make concurrent pushes agree on one manifest for a new immutable
// tag. The caller must already have stored its manifest, so that the winner can always be pulled.
//
// If another manifest wins, decideImmutable points the tag at the winner and then fails. It sets
// the tag because the winning request may have crashed before doing so.
func (p *put) decideImmutable(ctx context.Context, changes []tagChange) error {
	for _, c := range changes {
		if !p.awaitsDecision(c.tag) {
			continue
		}
		decided, err := p.store.records.Decide(ctx, db.BallotKey(p.repository, c.tag.Name), []byte(p.Digest))
		if err != nil {
			return err
		}
		if d := digest.Digest(decided); d != p.Digest {
			if err := p.applyDecision(ctx, c.tag.Name, d); err != nil {
				p.store.opt.Logger.Debug("cannot set an immutable tag to the decided manifest", "tag", c.tag.Name, "error", err)
			}
			rule := ""
			if now := p.store.db.Rules().ImmutableTag(p.repository, c.tag.Name); now != nil {
				rule = now.Name
			}
			return immutableError(rule, p.repository, c.tag.Name, d)
		}
		if err := p.store.records.Append(ctx, db.TagsList(p.repository), p.entry(c)); err != nil {
			return err
		}
	}
	return nil
}

// applyDecision points an immutable tag at the manifest d, which won the Paxos vote on the tag's
// target. It does nothing if the tag is already set, or if the manifest does not exist.
func (p *put) applyDecision(ctx context.Context, tag string, d digest.Digest) error {
	s := p.store
	t, err := s.db.ReadTag(ctx, p.repository, tag)
	if err != nil || t.Digest != "" {
		return err
	}
	m, err := s.Manifest(ctx, p.repository, d)
	if errors.Is(err, ErrManifestUnknown) {
		// The manifest has been deleted since it won. That is only possible if the immutability
		// rule was lifted for a while.
		return nil
	}
	if err != nil {
		return err
	}
	doc, err := s.db.ParseManifest(m.Content, m.MediaType)
	if err != nil {
		return nil //nolint:nilerr // the current validation rules reject the manifest, so leave the tag unset
	}
	m.AllowMissing(doc)
	other := &put{
		PutManifest: PutManifest{Content: m.Content, MediaType: m.MediaType, Digest: d, Tags: []string{tag}, Origin: m.Origin},
		store:       s, repository: p.repository, doc: doc, key: db.ManifestKey(p.repository, d), client: p.client,
	}
	_, err = other.runLocked(ctx)
	return err
}

// putQuota tracks the quota that a manifest push has reserved.
type putQuota struct {
	claim   *db.Claim
	claimed bool
	mu      sync.Mutex
	// timestamps maps each blob, manifest, and tag that the push counts towards the quota to the
	// timestamp of its record. The keys come from db.QuotaItem.Entry.
	timestamps map[string]format.Timestamp
	blobs      []db.QuotaItem // the blobs of the manifest that still need a claim
}

// claimQuota reserves quota for the manifest, its tags, and those of its blobs that may not count
// yet, for example because they were pushed before the quota existed.
func (p *put) claimQuota(ctx context.Context) (err error) {
	q := &p.quota
	if q.claimed || len(p.store.db.Rules().Scopes(p.repository)) == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	items := append([]db.QuotaItem{{Kind: db.ItemManifest, Repository: p.repository, Digest: p.Digest, Size: int64(len(p.Content))}}, q.blobs...)
	for _, name := range p.Tags {
		items = append(items, p.tagItem(name))
	}
	q.claim, err = p.store.db.Claim(ctx, p.repository, items...)
	if err != nil {
		return err
	}
	q.claimed = true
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
	claim, err := p.store.db.Claim(ctx, p.repository, q.blobs...)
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
	claim, err := p.store.db.Claim(ctx, p.repository, p.blobItem(d, blob))
	if err != nil {
		return nil, err
	}
	link, err = p.store.db.Link(ctx, p.repository, d, link, "")
	if err != nil {
		return nil, err
	}
	return link, claim.Confirm(ctx, func(*db.QuotaItem) format.Timestamp { return link.Timestamp })
}

func (p *put) tagItem(name string) db.QuotaItem {
	return db.QuotaItem{Kind: db.ItemTag, Repository: p.repository, Tag: name}
}

// countTags remembers the timestamps of the tags' records. confirmQuota later gives the tags'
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

// record remembers that the record of the item t has the timestamp since. confirmQuota later gives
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

// confirmQuota replaces the request's quota reservation with permanent ledger entries, after the
// manifest and its tags were written.
func (p *put) confirmQuota(ctx context.Context, rec *format.Record) error {
	q := &p.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	q.record(&db.QuotaItem{Kind: db.ItemManifest, Repository: p.repository, Digest: p.Digest}, rec.Timestamp)
	return q.claim.Confirm(ctx, q.timestampOf)
}
