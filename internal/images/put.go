package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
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
	By     string
	// Imported relaxes validation to accept manifests that other registries and earlier releases
	// accepted: those with duplicate JSON keys or wrong sizes in descriptors, and indexes with
	// missing children.
	Imported bool
	// Origin is the upstream registry from which the manifest was mirrored, or "" if a client
	// pushes the manifest. The references of a mirrored manifest may be missing.
	Origin string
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
	// announcesInBatch means that announceAll has left the announcement to the method write.
	announcesInBatch bool

	content format.Content // the chunks of a manifest that is too large to store inline
	inline  []byte
	set     map[string]bool // tags that were set by this or an earlier attempt
	restore *restoration    // set if the request restores a deleted manifest; nil for a push
	// adoptedAt is the time of the original push if the manifest comes from an older storage layout
	// or from a backup. Otherwise, it is zero.
	adoptedAt time.Time
	absent    []digest.Digest // the children that an index lacked when it was imported

	// outlivedTags means that a read after the write of the tags has found the manifest live.
	outlivedTags bool

	written bool // the request has begun to write the manifest or its tags
	quota   putQuota
}

// PutManifest stores a manifest and sets tags. If a reference is missing, it stores nothing and
// fails with *MissingError. It can also fail with ErrManifestInvalid, ErrTooLarge,
// ErrDigestMismatch, ErrDigestInvalid, ErrTagInvalid, ErrPrecondition, or ErrDenied.
//
// The order of the steps makes it safe against concurrent deletions:
//
//  1. It adds the back-references for the manifest's references and for the tags, and then reads
//     their targets. A deletion does the reverse, so at least one of the two sees the other.
//  2. It writes the manifest and its list entries.
//  3. It writes the tags, which therefore never point to a missing manifest.
//  4. It reads the manifest again, and restores it if a deletion missed the tags.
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
	return p.run(ctx)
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
	p.set = make(map[string]bool)
	p.skipsBackrefs = s.catalogued.get(p.key) != 0 && !p.byDigest()
	var rec *format.Record
	err := s.db.Retry(ctx, "put manifest "+repository+"@"+string(p.Digest), func(ts format.Timestamp) (err error) {
		rec, err = p.attempt(ctx, ts)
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
	if err := p.precheck(ctx); err != nil {
		return nil, err
	}
	old, tags, err := p.announceAll(ctx, ts)
	if err != nil {
		return nil, err
	}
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
	// Stop if the client has disconnected. This process may have been paused for so long that the
	// client has timed out, and has pushed something newer through another server. A disconnection
	// after this check is harmless: the timestamps of the writes below are already chosen, so they
	// lose to the newer push.
	if p.client.Err() != nil {
		return nil, context.Cause(p.client)
	}
	p.written = true
	p.outlivedTags = false
	// If the request is conditional, or if a new immutable tag first needs a Paxos vote on its
	// target, the tags cannot be written together with the manifest. They are written afterwards,
	// with separate storage requests.
	plain, voted := changes, []tagChange(nil)
	if p.conditional() || slices.ContainsFunc(changes, func(c tagChange) bool { return p.awaitsDecision(c.tag) }) {
		plain, voted = nil, changes
	}
	if err := p.write(ctx, ts, rec, old, tags, changes, plain); err != nil {
		return nil, err
	}
	for _, some := range p.inWriteOrder(voted) {
		if err := p.decideImmutable(ctx, some); err != nil {
			return nil, err
		}
		if err := p.writeTags(ctx, some); err != nil {
			return nil, err
		}
	}
	p.report(ctx, db.Visible(old), changes)
	return p.restoreIfDeleted(ctx, rec, changes)
}

// conditional reports whether the request must set its tags with a compare-and-swap, which fails if
// a tag has changed since it was read. That applies to restorations and to requests with a
// precondition.
func (p *put) conditional() bool {
	return p.restore != nil || p.IfUnchanged != nil || len(p.IfMatch)+len(p.IfNoneMatch) > 0
}

// inWriteOrder divides tag changes into batches that must be written one after the other.
// ConditionalTag is alone in the first batch, so that no other tag is set if its condition fails.
func (p *put) inWriteOrder(changes []tagChange) [][]tagChange {
	i := slices.IndexFunc(changes, func(c tagChange) bool { return c.tag.Name == p.ConditionalTag })
	if i < 0 || !p.conditional() {
		return [][]tagChange{changes}
	}
	return [][]tagChange{{changes[i]}, slices.Concat(changes[:i], changes[i+1:])}
}

// meetsConditions reports whether the request's conditions allow it to set the tag t.
func (p *put) meetsConditions(t *db.Tag) bool {
	if p.ConditionalTag != "" && t.Name != p.ConditionalTag {
		return true
	}
	matches := len(p.IfMatch) == 0 || t.Matches(p.IfMatch)
	return matches && !t.Matches(p.IfNoneMatch) && !t.ChangedSince(p.IfUnchanged)
}

// byDigest reports whether a client pushes the manifest without a tag. Such a push always resets
// the manifest's age (its Mtime). The client may be about to push an index that lists the manifest,
// and the manifest must not be cleaned up before that index arrives.
func (p *put) byDigest() bool { return len(p.Tags) == 0 && p.fromClient() }

// fromClient reports whether the request is an ordinary push by a client. It is false if the
// manifest is being restored, mirrored, or imported.
func (p *put) fromClient() bool { return p.restore == nil && p.Origin == "" && !p.Imported }

// checkTags parses the records of the request's tags and returns the tags that still have to be
// set. It fails with ErrPrecondition if a tag does not meet IfMatch, IfNoneMatch, or IfUnchanged.
func (p *put) checkTags(records []*format.Record) ([]*db.Tag, error) {
	tags := make([]*db.Tag, 0, len(p.Tags))
	for i, name := range p.Tags {
		t, err := db.ParseTag(p.repository, name, records[i])
		if err != nil {
			return nil, err
		}
		if p.set[name] {
			continue
		}
		p.store.db.WarnOfOldRegistry(t)
		if t.Record != nil && t.Digest != p.Digest {
			if err := p.store.records.Observe(t.Record.Timestamp, t.Record.Name); err != nil {
				return nil, err // the tag's timestamp is in the future
			}
		}
		if !p.meetsConditions(t) {
			now := t.Digest
			if now == "" {
				now = "nothing"
			}
			return nil, fmt.Errorf("%s:%s: %w: the tag points to %s", p.repository, name, ErrPrecondition, now)
		}
		if p.restore == nil || p.restore.wanted(t) {
			tags = append(tags, t)
		}
	}
	return tags, nil
}

// nextVersion returns the record to write for the manifest, or the old record if no write is
// needed.
func (p *put) nextVersion(ctx context.Context, ts format.Timestamp, old *format.Record) (*format.Record, error) {
	exists := old != nil && old.State == format.StateLive
	taken := exists && p.takesOver(old)
	refresh := exists && (p.store.db.NeedsRefresh(old) || p.byDigest() && old.Mtime < ts)
	switch {
	case exists && !taken && (p.restore != nil || !refresh && (p.skipsBackrefs || old.Timestamp >= ts)):
		return old, nil
	case p.skipsBackrefs:
		p.skipsBackrefs = false
		return nil, db.ErrConflict
	case old != nil && p.restore != nil && !p.restore.requested:
		// The request is restoring a manifest that a concurrent deletion should have kept. Use the
		// timestamp just above the deleted version's, not the current time. If the manifest is
		// deleted again, that deletion then wins even if this write is delayed.
		ts = old.Timestamp.Next()
	case old != nil && old.Timestamp >= ts:
		return nil, cmp.Or(p.store.records.Observe(old.Timestamp, old.Name), db.ErrConflict)
	}
	rec := &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: p.key}
	if p.restore != nil {
		// Keep the old Mtime, so that concurrent requests that restore the same version write
		// identical records.
		rec.Mtime = old.Mtime
	}
	if exists && !refresh {
		// The manifest is unchanged, so keep its Mtime. The record is rewritten only to give it the
		// same timestamp as the back-references that this request has just added.
		//
		// A later deletion takes a timestamp just above the record's. Without the rewrite, the
		// back-references would be newer than that deletion, and would look like a push in
		// progress.
		rec.Mtime = old.Mtime
	}
	if exists {
		rec.Content = old.Content
		rec.Inline = old.Inline
		rec.Attrs = old.Attrs
	} else if err := p.storeContent(ctx, rec, old); err != nil {
		return nil, err
	}
	if exists && !taken {
		return rec, nil
	}
	attr, err := p.attribute()
	rec.Attrs = map[string][]byte{db.AttrManifest: attr}
	return rec, err
}

// storeContent stores the manifest's content in rec, and discards the content of the old record.
func (p *put) storeContent(ctx context.Context, rec, old *format.Record) error {
	if p.inline == nil && p.content.Empty() {
		if len(p.Content) <= format.InlineLimit {
			p.inline = p.Content
		} else {
			w := p.store.records.NewWriter(ctx, p.key)
			_, err := w.Write(p.Content)
			if err == nil {
				p.content, p.inline, err = w.Flush(ctx)
			}
			if err != nil {
				w.Abandon()
				return err
			}
		}
	}
	rec.Content, rec.Inline = p.content, p.inline
	if old == nil || old.Content.Equal(&p.content) {
		return nil
	}
	return p.store.db.DiscardContent(ctx, old)
}

// tagChange is a new version of a tag.
type tagChange struct {
	tag *db.Tag // the state before the change
	rec *format.Record
}

// changeTags returns the tag records to write. exists is true if the manifest is already stored.
//
// With several groups, even a tag that already points to the manifest is rewritten, with a new
// timestamp. A failed request, such as a deletion, may have left a newer version of the tag in a
// minority of the groups, and the rewrite overrides that version.
func (p *put) changeTags(ts format.Timestamp, tags []*db.Tag, exists bool) ([]tagChange, error) {
	var changes []tagChange
	for _, t := range tags {
		if exists && t.Digest == p.Digest {
			if !p.hasOneGroup() && !p.store.records.FromTheFuture(t.Record.Timestamp) {
				rec := *t.Record
				rec.Timestamp = p.store.records.Now()
				changes = append(changes, tagChange{t, &rec})
			}
			continue
		}
		last := format.Timestamp(0)
		if t.Record != nil {
			last = t.Record.Timestamp
		}
		at, now := ts, ts
		if last >= ts {
			at = p.store.records.Now()
			now = at
		}
		if p.conditional() {
			at = last.Next()
		}
		rec, err := t.ChangedRecord(p.repository, db.TagChange{Digest: p.Digest, By: p.tagger(), Undeleted: p.restore != nil}, at, now)
		if err != nil {
			return nil, err
		}
		changes = append(changes, tagChange{t, rec})
	}
	return changes, nil
}

// entry returns the tag's entry for the tag list. The entry has the same timestamp as the tag's
// record, so that only the deletion of that version of the tag removes the entry.
func (p *put) entry(c tagChange) format.ListEntry {
	e := format.Add(c.tag.Name, c.rec.Timestamp)
	if p.conditional() {
		// The entry's timestamp may be far in the past, because a conditional write takes the
		// timestamp just above the tag's previous version. Store the real time of this push in the
		// entry's otherwise unused Size field, where db.Announced reads it.
		e.Size = uint64(p.store.records.Now())
	}
	switch {
	case c.tag.Digest == p.Digest:
		e.Value = db.TagEntryValue(c.tag.Set)
	case p.restore != nil && c.tag.Digest == "":
		e.Value = db.TagEntryValue(p.restore.listedTime(c.tag, p.Digest))
	case !p.Pushed.IsZero():
		e.Value = db.TagEntryValue(p.Pushed)
	case p.conditional():
		e.Value = db.TagEntryValue(c.rec.Mtime.Time())
	}
	return e
}

// referrerEntry returns the manifest's entry for the list of its subject's referrers.
func (p *put) referrerEntry(version format.Timestamp) format.ListEntry {
	e := format.Add(db.PackDigest(p.Digest), version)
	e.Value = []byte(p.doc.ArtifactType)
	return e
}

// manifestEntry returns the manifest's entry for the list of manifests.
func (p *put) manifestEntry(version format.Timestamp) format.ListEntry {
	e := p.referrerEntry(version)
	e.Size = uint64(len(p.Content))
	return e
}

// write stores the manifest's list entries and its record rec, and makes sure that the repository
// is in the catalog. It skips the record if rec == old, because that version is already stored.
//
// It also adds the tags in changes to the tag list, except for new immutable tags that still await
// their Paxos vote.
//
// Finally, it stores the tag records of the changes in unconditional. That slice either equals
// changes, or is nil if the caller will store the tag records itself.
func (p *put) write(ctx context.Context, ts format.Timestamp, rec, old *format.Record, tags []*db.Tag, changes, unconditional []tagChange) error {
	s := p.store
	name := db.PackDigest(p.Digest)
	catalogued := rec == old && s.catalogued.get(p.key) == old.Timestamp
	var lists []store.Entries
	add := func(list string, entries ...format.ListEntry) {
		lists = append(lists, store.Entries{List: list, Entries: entries})
	}
	// Give each list entry the timestamp of the manifest's record, so that the deletion of an older
	// version of the manifest cannot remove the entry. Add the entries even if the record already
	// exists, because the request that wrote it may have crashed before adding them.
	if !catalogued && !p.isListed(db.ManifestsList(p.repository), name, rec.Timestamp) {
		add(db.ManifestsList(p.repository), p.manifestEntry(rec.Timestamp))
	}
	named := len(lists) > 0
	if subject := p.doc.Subject; subject != "" && !p.isListed(db.ReferrersList(p.repository, subject), name, rec.Timestamp) {
		add(db.ReferrersList(p.repository, subject), p.referrerEntry(rec.Timestamp))
	}
	var names []format.ListEntry
	var left []db.Review // garbage collection checks of the manifests that the moved tags leave behind
	for _, c := range changes {
		if len(unconditional) > 0 || !p.awaitsDecision(c.tag) {
			names = append(names, p.entry(c))
		}
		if c.tag.Digest != "" && c.tag.Digest != p.Digest {
			left = append(left, db.Review{Kind: db.ReviewManifest, Repository: p.repository, Digest: c.tag.Digest})
		}
	}
	for _, t := range tags {
		switch {
		case t.Digest != p.Digest || slices.ContainsFunc(changes, func(c tagChange) bool { return c.tag == t }):
		case p.fromClient():
			// The client has pushed an unchanged tag again, so only the tag's push time changes.
			// Renew the tag's list entry so that the backup picks up the new time. The backup
			// rereads a repository only if the repository's lists have changed.
			e := p.entry(tagChange{t, t.Record})
			e.Size = uint64(s.records.Now()) // Size holds the time of this push
			names = append(names, e)
		case !p.isListed(db.TagsList(p.repository), t.Name, t.Record.Timestamp):
			names = append(names, format.Add(t.Name, t.Record.Timestamp))
		}
	}
	slices.SortStableFunc(names, func(a, b format.ListEntry) int { return cmp.Compare(b.Timestamp, a.Timestamp) })
	add(db.TagsList(p.repository), names...)
	var announce store.Step
	if p.announcesInBatch {
		announce = p.announcement(ts, nil, left...) // a batch can append to a review list only once
	} else if len(left) > 0 {
		lists = append(lists, s.db.ReviewEntries(s.records.Now(), left...))
	}
	inCatalog, isStored := p.catalogEntry()
	if !catalogued && !isStored {
		add(db.CatalogList, inCatalog)
	}
	manifest, tagRecords := store.Step{Appends: lists}, store.Step{}
	if rec != old {
		manifest.Records = append(manifest.Records, rec)
	}
	for _, c := range unconditional {
		tagRecords.Records = append(tagRecords.Records, c.rec)
	}
	steps := []store.Step{announce, manifest, tagRecords}
	confirms := s.ordersBatches() && len(unconditional) == len(changes)
	if confirms {
		steps = append(steps, p.confirmation(rec))
	}
	if err := s.records.WriteSteps(ctx, steps...); err != nil {
		return err
	}
	if confirms {
		p.quota.claim = nil
	}
	p.markSet(unconditional)
	if catalogued {
		return nil
	}
	s.catalogEntries.set(p.repository, inCatalog.Timestamp)
	if err := p.addToCatalog(ctx, len(unconditional) > 0); err != nil || !named {
		return err
	}
	// Cache the fact that the repository is in the catalog, so that a repeated push can skip that
	// check. The fact holds for as long as this version of the manifest exists, because a
	// repository leaves the catalog only when its list of manifests is empty.
	s.catalogued.set(p.key, rec.Timestamp)
	return nil
}

// addToCatalog makes sure that the repository is in the catalog. If the tags are written, an eager
// request uses the same round trip for the read that restoreIfDeleted needs.
func (p *put) addToCatalog(ctx context.Context, wroteTags bool) error {
	var reading sync.WaitGroup
	defer reading.Wait()
	if wroteTags && kv.ReadsEagerly(ctx) && !p.hasOneGroup() {
		reading.Go(func() {
			rec, err := p.store.records.Read(ctx, p.key) // restoreIfDeleted repeats a failed read
			p.outlivedTags = err == nil && rec != nil && rec.State == format.StateLive
		})
	}
	return p.store.db.AddToCatalog(ctx, p.repository)
}

// writeTags writes the records of the changed tags concurrently, with a separate storage request
// for each tag.
func (p *put) writeTags(ctx context.Context, changes []tagChange) error {
	var g errgroup.Group
	for _, c := range changes {
		g.Go(func() error {
			if p.conditional() && c.tag.Digest != p.Digest {
				return p.store.replaceTag(ctx, p.repository, c)
			}
			return p.store.records.Write(ctx, c.rec)
		})
	}
	// If one write fails, the next attempt repeats all of them, which is idempotent.
	if err := g.Wait(); err != nil {
		return err
	}
	p.markSet(changes)
	return nil
}

// markSet records that the tags were set, so that later attempts of this request do not set them
// again.
func (p *put) markSet(changes []tagChange) {
	for _, c := range changes {
		p.set[c.tag.Name] = true
	}
}

// restoreIfDeleted makes sure that the manifest still exists after its tags were set. A concurrent
// deletion may have deleted the manifest without seeing the new tags, which would then point to
// nothing. In that case, restoreIfDeleted restores the manifest, provided that at least one tag
// still has the version that this request wrote.
func (p *put) restoreIfDeleted(ctx context.Context, rec *format.Record, changes []tagChange) (*format.Record, error) {
	if len(changes) == 0 || p.outlivedTags {
		return rec, nil
	}
	now, err := p.store.records.Read(ctx, p.key)
	if err != nil || now == nil || now.State == format.StateLive || now.State == format.StateQuarantined {
		return rec, err // a quarantined manifest is damaged, not deleted
	}
	var left []tagChange
	for _, c := range changes {
		t, err := p.store.records.Read(ctx, c.rec.Name)
		if err != nil {
			return nil, err
		}
		if t != nil && t.Timestamp == c.rec.Timestamp {
			left = append(left, c)
		}
	}
	if len(left) == 0 {
		return rec, nil
	}
	back := p.withoutTags()
	_, err = back.runLocked(ctx)
	var missing *MissingError
	// The manifest cannot be restored if its blobs or children are gone too, or if another push has
	// taken the quota that the deletion released.
	if errors.As(err, &missing) || errors.Is(err, db.ErrDenied) {
		for _, c := range left {
			t := *c.tag
			t.Digest, t.Record = p.Digest, c.rec
			err = errors.Join(err, p.store.Untag(ctx, p.repository, &t, db.TagChange{By: p.By}, c.rec.Timestamp.Step(db.StepUntagged)))
		}
		err = errors.Join(err, p.store.db.RemoveIfEmpty(ctx, p.repository))
	}
	return rec, err
}

// withoutTags returns a copy of the request that sets no tags. It is used to restore the manifest
// after a concurrent deletion.
func (p *put) withoutTags() *put {
	request := p.PutManifest
	request.Tags = nil
	request.IfMatch = nil
	request.IfNoneMatch = nil
	request.IfUnchanged = nil
	return &put{
		PutManifest: request, store: p.store, repository: p.repository, doc: p.doc, key: p.key, client: p.client, absent: p.absent,
		restore: &restoration{by: p.By, pushed: p.store.opt.Now()},
	}
}

// isListed reports whether a list is known to have an entry for name with a timestamp of at least
// oldest. It does no I/O.
func (p *put) isListed(list, name string, oldest format.Timestamp) bool {
	e, ok := p.store.records.Known(list, name)
	// A repair may since have lowered a cached timestamp from the future.
	isCurrent := e.Timestamp >= oldest && !p.store.records.FromTheFuture(e.Timestamp)
	return ok && !e.Dropped() && isCurrent && p.hasOneGroup()
}

// catalogEntry returns the repository's entry for the catalog, and whether that entry is known to
// be stored already. It does no I/O.
func (p *put) catalogEntry() (e format.ListEntry, isStored bool) {
	e, ok := p.store.records.Known(db.CatalogList, p.repository)
	if !ok || e.Dropped() {
		return format.Add(p.repository, p.store.records.Now()), false
	}
	return e, p.hasOneGroup() || p.store.catalogEntries.get(p.repository) == e.Timestamp
}

// hasOneGroup reports whether the storage has a single replica group. Only then does reading a list
// entry prove that it is safely stored. With several groups, the entry may come from a refused
// request that reached only one group, and would disappear with that group.
func (p *put) hasOneGroup() bool { return len(p.store.records.Groups().IDs) == 1 }

// takesOver reports whether the request pushes a manifest that the pull-through cache has already
// fetched from upstream. The manifest then becomes an ordinary pushed manifest, which the cache
// does not evict.
func (p *put) takesOver(old *format.Record) bool {
	if p.Origin != "" || p.restore != nil {
		return false
	}
	m, err := db.DescribeManifest(p.Digest, old)
	return err == nil && m.Origin != ""
}

// attribute returns the encoded metadata for the manifest's record.
func (p *put) attribute() ([]byte, error) {
	a := db.ManifestAttr{
		MediaType: p.doc.MediaType, ArtifactType: p.doc.ArtifactType, Subject: p.doc.Subject, Annotations: p.doc.Annotations, By: p.By, Origin: p.Origin,
		Absent: p.absent,
	}
	if p.restore != nil {
		a.Pushed = &p.restore.pushed
	} else if !p.adoptedAt.IsZero() {
		a.Pushed = &p.adoptedAt
	}
	return json.Marshal(a)
}

// checkSize fails if the size that the manifest states for the blob or child r differs from the
// size in that object's record, rec. Clients that verify sizes could not pull such an image. A
// stated size of 0 means that the size is unknown, and is accepted.
func (p *put) checkSize(r db.Reference, rec *format.Record) error {
	if r.Size == 0 || r.Size == rec.Size() || p.restore != nil || p.Imported || p.Origin != "" || p.store.opt.Validation.Disabled {
		return nil
	}
	return fmt.Errorf("%w: %s has %d bytes, not %d", db.ErrManifestInvalid, r.Digest, rec.Size(), r.Size)
}
