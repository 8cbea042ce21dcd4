package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// PutManifest is a request to store a manifest.
type PutManifest struct {
	Content   []byte
	MediaType string        // from the request; "" to take it from the content
	Digest    digest.Digest // the expected digest of Content; if empty, the SHA-256 of Content is used
	Tags      []string      // tags to set
	// IfMatch, if not empty, makes the request conditional. It requires the request's single tag,
	// or ConditionalTag, to point to one of the listed manifests; "*" matches any manifest. If the
	// condition fails, PutManifest returns ErrPrecondition.
	IfMatch []digest.Digest
	// IfNoneMatch, if not empty, lists the manifests that the request's single tag must not point
	// to; "*" matches any manifest.
	//
	// If several conditional requests race to change the same version of a tag, only one succeeds.
	IfNoneMatch []digest.Digest
	// IfUnchanged, if not nil, is an earlier read of the request's single tag. The request fails
	// with ErrPrecondition if the tag has changed since that read. Unlike IfMatch, this condition
	// also detects a tag that was moved to another manifest and back.
	IfUnchanged *db.Tag
	// ConditionalTag allows a conditional request to have several tags. It names the tag to which
	// the conditions apply. The other tags are set only after this tag has been set.
	ConditionalTag string
	// Pushed is used for tags that are copied from another registry: it is the time at which they
	// were pushed to that registry. Retention rules order tags by this time. The default is the
	// current time.
	Pushed time.Time
	// IsPushedExact means that a registry's clock or a repair has issued Pushed. Any other time,
	// such as a file's time or an estimate, is rounded.
	IsPushedExact bool
	// Rank, unless it is zero, replaces Pushed in that order, but not in the periods of the rules.
	Rank time.Time
	// Way, By, and IsAdmin are the fields of the request's permit.Actor.
	Way     permit.Way
	By      string
	IsAdmin bool
	// Imported relaxes validation to accept manifests that other registries and earlier releases
	// accepted: those with duplicate JSON keys or wrong sizes in descriptors, and indexes with
	// missing children.
	Imported bool
	// Origin is the upstream registry from which the manifest was mirrored, or "" if a client
	// pushes the manifest. The references of a mirrored manifest may be missing.
	Origin string
	// Unreported hides the request from the Store's watcher, and thus from webhooks.
	Unreported bool
}

// put holds the state of a running PutManifest request.
type put struct {
	PutManifest
	store      *Store
	repository string
	doc        *db.Document
	key        string
	client     context.Context //nolint:containedctx // the request's context, which ends when the client disconnects
	// skipsBackrefs is an optimization for a repeated push. While it is true, the request assumes
	// that the manifest already exists and that its record needs no change. The request then adds
	// no back-references from the manifest's layers and children, because the first push has added
	// them.
	//
	// If the record must be written after all, the flag is cleared and the request is retried. The
	// retry adds new back-references, because the old ones are obsolete if the manifest was deleted
	// in the meantime.
	skipsBackrefs bool
	pin           *db.Pin // the pin of the current attempt; nil unless needsPin

	content format.Content // the chunks of a manifest that is too large to store inline
	inline  []byte
	set     map[string]bool // tags that were set by this or an earlier attempt
	restore *restoration    // set if the request restores a deleted manifest; nil for a push
	// adoptedAt is the time of the original push if the manifest comes from an older storage layout
	// or from a backup. Otherwise, it is zero.
	adoptedAt time.Time
	absent    []digest.Digest // the children that an index lacked when it was imported
	// firstPushed is Manifest.FirstPushed of a manifest that is undeleted, or comes from a backup.
	firstPushed time.Time

	// outlivedTags means that a read after the write of the tags has found the manifest live.
	outlivedTags bool

	written bool // the request has begun to write the manifest or its tags
	quota   putQuota

	endIntent func() // see Change.EndIntent
}

// PutManifest stores a manifest and sets tags. If a reference is missing, it fails with
// *MissingError. It can also fail with ErrManifestInvalid, ErrTooLarge, ErrDigestMismatch,
// ErrDigestInvalid, ErrTagInvalid, ErrPrecondition, ErrBeingDeleted, or ErrDenied.
//
// The order of the steps makes it safe against concurrent deletions:
//
//  1. It pins the manifest, adds the back-references for its references and for the tags, and then
//     reads their targets. A deletion does the reverse, so at least one of the two sees the other.
//  2. It writes the manifest and its list entries.
//  3. It writes the tags, which therefore never point to a missing manifest, and releases the pin.
//  4. It reads the manifest again, and restores it if a deletion without a pin has missed the tags.
func (s *Store) PutManifest(ctx context.Context, repository string, request PutManifest) (*db.Manifest, error) {
	// Make the following reads reflect the current time rather than the start of the HTTP request,
	// because the body may have arrived long after the request began.
	ctx = kv.AsOf(ctx, time.Now())
	if err := CheckRepository(repository); err != nil {
		return nil, err
	}
	for _, tag := range request.Tags {
		if err := CheckTag(tag); err != nil {
			return nil, err
		}
	}
	if int64(len(request.Content)) > s.opt.MaxManifest {
		return nil, fmt.Errorf("%w: it has %d bytes, and the maximum is %d", ErrTooLarge, len(request.Content), s.opt.MaxManifest)
	}
	if request.Digest == "" {
		request.Digest = digest.FromBytes(request.Content)
	} else if err := CheckDigest(request.Digest); err != nil {
		return nil, err
	} else if got := request.Digest.Algorithm().FromBytes(request.Content); got != request.Digest {
		return nil, fmt.Errorf("%w: expected %s, got %s", ErrDigestMismatch, request.Digest, got)
	}
	doc, err := s.db.Parse(request.Content, request.MediaType, !request.Imported)
	if err != nil {
		return nil, err
	}
	if request.Imported {
		for i := range doc.References {
			doc.References[i].Optional = doc.References[i].Optional || doc.References[i].Child
		}
	}
	if request.Origin != "" {
		doc.MakeReferencesOptional()
	}
	slices.Sort(request.Tags)
	request.Tags = slices.Compact(request.Tags)
	p := &put{PutManifest: request, store: s, repository: repository, doc: doc, key: db.ManifestKey(repository, request.Digest)}
	if err := p.gate().CheckBlocks(ctx, repository, &Manifest{Digest: p.Digest, MediaType: p.MediaType, Content: p.Content}); err != nil {
		return nil, err
	}
	return p.run(ctx)
}

func (p *put) gate() *Gate {
	return p.store.Gate(permit.Actor{Way: p.Way, Name: p.By, IsAdmin: p.IsAdmin})
}

// run locks the request's tags and executes the request, which must already have been validated.
func (p *put) run(ctx context.Context) (*db.Manifest, error) {
	s, repository := p.store, p.repository
	p.client = ctx
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	for _, tag := range p.Tags { // lock the tags, so that their histories record every change
		unlock, err := s.db.Lock(ctx, db.TagKey(repository, tag))
		if err != nil {
			return nil, err
		}
		defer unlock()
	}
	return store.ShareSync(ctx, s.records, p.runLocked)
}

// runLocked executes the request. The caller has already locked the request's tags.
func (p *put) runLocked(ctx context.Context) (*db.Manifest, error) {
	s, repository := p.store, p.repository
	if len(p.Tags) > 0 && !p.Unreported {
		p.endIntent = s.beginIntent(ctx, p.change(p.Tags))
		defer endIntent(ctx, p.endIntent)
	}
	p.set = make(map[string]bool)
	p.skipsBackrefs = s.catalogued.get(p.key) != 0 && !p.byDigest()
	var rec *format.Record
	err := s.db.Retry(ctx, "put manifest "+repository+"@"+string(p.Digest), func(ts format.Timestamp) (err error) {
		rec, err = p.attempt(ctx, ts)
		unpin(ctx, p.pin, p.written, err)
		p.pin = nil
		return err
	})
	p.discardUnused(ctx, rec)
	if err != nil {
		return nil, errors.Join(err, p.releaseClaims(ctx, err))
	}
	if err := s.records.WriteSteps(ctx, p.confirmation(rec)); err != nil {
		return nil, err
	}
	m, err := db.DescribeManifest(p.Digest, rec)
	if err != nil {
		return nil, err
	}
	m.Content = p.Content
	return m, nil
}

// attempt makes one attempt to execute the request, using ts as the timestamp of its writes. It
// fails with db.ErrConflict if the stored manifest has a newer timestamp. If the tags are set with
// a compare-and-swap, it fails with kv.ErrStale when another request has changed one of them.
func (p *put) attempt(ctx context.Context, ts format.Timestamp) (*format.Record, error) {
	old, tags, err := p.pinAndAnnounce(ctx, ts) // step 1 of PutManifest
	if err != nil {
		return nil, err
	}
	w, err := p.planWrites(ctx, ts, old, tags)
	if err != nil {
		return nil, err
	}
	if err := p.store.db.CheckRunning(ctx, ts); err != nil {
		return nil, err
	}
	if err := p.writeManifest(ctx, w); err != nil { // step 2, usually in one batch with step 3
		return nil, err
	}
	if err := p.writeSeparateTags(ctx, w.separate); err != nil { // step 3
		return nil, err
	}
	p.report(ctx, db.Visible(old), w.changes)
	return p.restoreIfDeleted(ctx, w.rec, w.changes) // step 4
}

// pinAndAnnounce pins the manifest, adds the back-references, and then reads their targets. It
// returns the manifest's current record, and the current state of the request's tags.
func (p *put) pinAndAnnounce(ctx context.Context, ts format.Timestamp) (old *format.Record, tags []*db.Tag, err error) {
	if err := p.precheck(ctx); err != nil {
		return nil, nil, err
	}
	if p.needsPin() { // The announcement stores the pin.
		p.pin = p.store.db.NewPin(db.PushPin, db.Object{Repository: p.repository, Digest: p.Digest}, ts)
	}
	return p.announceAll(ctx, ts)
}

// putWrites holds what an attempt has read, and what it writes.
type putWrites struct {
	old, rec *format.Record // the manifest's current and next version, which may be the same
	tags     []*db.Tag      // the current state of the request's tags
	changes  []tagChange
	// Either batched or separate equals changes, and the other is nil. Batched tags are written
	// together with the manifest, and separate tags afterwards, with their own storage requests.
	batched, separate []tagChange
}

// planWrites chooses the next versions of the manifest and its tags, and counts them for the quota.
func (p *put) planWrites(ctx context.Context, ts format.Timestamp, old *format.Record, tags []*db.Tag) (*putWrites, error) {
	if err := p.countRelinked(ctx); err != nil {
		return nil, err
	}
	rec, err := p.nextVersion(ctx, ts, old)
	if err != nil {
		return nil, err
	}
	changes, err := p.changeTags(ts, tags, old != nil && old.State == format.StateLive)
	if err != nil {
		return nil, err
	}
	p.countTags(tags, changes)
	w := &putWrites{old: old, rec: rec, tags: tags, changes: changes}
	// A batch can hold neither a compare-and-swap, nor the Paxos vote of a new immutable tag.
	needsVote := slices.ContainsFunc(changes, func(c tagChange) bool { return p.awaitsDecision(c.tag) })
	if p.conditional() || needsVote {
		w.separate = changes
	} else {
		w.batched = changes
	}
	return w, nil
}

// writeManifest writes the manifest, its list entries, and then the batched tags.
func (p *put) writeManifest(ctx context.Context, w *putWrites) error {
	// Stop if the client has disconnected. This process may have been paused for so long that the
	// client has timed out, and has pushed something newer through another server. A disconnection
	// after this check is harmless: the timestamps of the writes are already chosen, so they lose
	// to the newer push.
	if p.client.Err() != nil {
		return context.Cause(p.client)
	}
	p.written = true
	p.outlivedTags = false
	return p.write(ctx, w.rec, w.old, w.tags, w.changes, w.batched)
}

// writeSeparateTags writes the tags that were not batched. The request's pin then stays until the
// attempt has ended.
func (p *put) writeSeparateTags(ctx context.Context, changes []tagChange) error {
	for _, some := range p.inWriteOrder(changes) {
		if err := p.decideImmutable(ctx, some); err != nil {
			return err
		}
		if err := p.writeTags(ctx, some); err != nil {
			return err
		}
	}
	return nil
}

// byDigest reports whether a client pushes the manifest without a tag. Such a push always resets
// the manifest's age (its Mtime). The client may be about to push an index that lists the manifest,
// and the manifest must not be cleaned up before that index arrives.
func (p *put) byDigest() bool { return len(p.Tags) == 0 && p.isOriginal() }

// isOriginal reports whether the manifest is neither restored, mirrored, nor imported. That decides
// how it is validated and dated, but not which rules apply.
func (p *put) isOriginal() bool { return p.restore == nil && p.Origin == "" && !p.Imported }
