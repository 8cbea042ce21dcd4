package images

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// write stores the manifest's list entries and its record rec, and makes sure that the repository
// is in the catalog. It skips the record if rec == old, because that version is already stored.
//
// It also adds the tags in changes to the tag list, except for new immutable tags that still await
// their Paxos vote.
//
// Finally, it stores the tag records of the changes in unconditional. That slice either equals
// changes, in which case write also releases the request's pin, or is nil if the caller will store
// the tag records itself.
func (p *put) write(ctx context.Context, rec, old *format.Record, tags []*db.Tag, changes, unconditional []tagChange) error {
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
		case t.Digest != p.Digest:
		case slices.ContainsFunc(changes, func(c tagChange) bool { return c.tag == t }): // rewritten above
		case p.isOriginal():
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
	if len(left) > 0 {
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
	steps := []store.Step{manifest, tagRecords}
	writesAllTags := len(unconditional) == len(changes)
	confirms := s.ordersBatches() && writesAllTags
	if confirms {
		steps = append(steps, p.confirmation(rec))
	}
	var released *db.Pin
	if writesAllTags {
		released = p.pin
	}
	if err := s.db.WriteAndRelease(ctx, released, steps...); err != nil {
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
	if err := p.addToCatalog(ctx, len(unconditional) > 0); err != nil {
		return err
	}
	if !named {
		return nil
	}
	// Cache the fact that the repository is in the catalog, so that a repeated push can skip that
	// check. The fact holds for as long as this version of the manifest exists, because a
	// repository leaves the catalog only when its list of manifests is empty.
	s.catalogued.set(p.key, rec.Timestamp)
	return nil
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
		e.Value = db.TagEntryValue(p.pushedElsewhere())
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

// hasOneGroup reports whether the storage has a single replica group. Only then does reading a list
// entry prove that it is safely stored. With several groups, the entry may come from a refused
// request that reached only one group, and would disappear with that group.
func (p *put) hasOneGroup() bool { return len(p.store.records.Groups().IDs) == 1 }

// pushedElsewhere returns the time to store for PutManifest.Pushed. The nanoseconds of a foreign
// time could look like the mark of a repair (see format.IsRepaired).
func (p *put) pushedElsewhere() time.Time {
	if p.IsPushedExact {
		return p.Pushed
	}
	return p.Pushed.Truncate(time.Microsecond)
}
