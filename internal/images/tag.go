package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Tag looks up a tag. It fails with ErrTagUnknown if the tag does not exist.
func (s *Store) Tag(ctx context.Context, repository, tag string) (db.Tag, error) {
	if err := CheckTag(tag); err != nil {
		return db.Tag{}, err
	}
	t, err := s.db.ReadTag(ctx, repository, tag)
	if err == nil && t.Digest == "" {
		err = fmt.Errorf("%s:%s: %w", repository, tag, ErrTagUnknown)
	}
	if err != nil {
		return db.Tag{}, err
	}
	return *t, nil
}

// LastPush returns the time by which retention ranks a tag. Unlike t.Set, it advances when the same
// image is pushed again, and an import, a follower, or an undelete keeps it.
func (s *Store) LastPush(ctx context.Context, repository string, t *db.Tag) (time.Time, error) {
	pushed, err := s.LastPushes(ctx, repository, []*db.Tag{t})
	return pushed[0], err
}

// LastPushes is like LastPush for several tags, with one batch of reads.
func (s *Store) LastPushes(ctx context.Context, repository string, tags []*db.Tag) ([]time.Time, error) {
	lists := make([]string, len(tags))
	for i, t := range tags {
		lists[i] = db.BackrefList(repository, t.Digest)
	}
	times := make([]time.Time, len(tags))
	return times, s.records.EachList(store.IgnoreGaps(ctx), lists, func(i int, backrefs *store.List) error {
		t := tags[i]
		times[i] = t.RankOf(t.Digest, orDefault(db.LastPushIn(backrefs, t.Name, t.TagChange), t.Set))
		return nil
	})
}

// Delete deletes the tag, but not its manifest, and returns the digest to which the tag pointed. If
// any digests are passed, the tag must point to one of them, or Delete fails with ErrPrecondition.
// It fails with ErrTagUnknown if the tag does not exist, and with *PolicyError if it is immutable.
func (p *TagPermit) Delete(ctx context.Context, only ...digest.Digest) (digest.Digest, error) {
	if len(only) == 0 {
		return p.deleteIf(ctx, nil)
	}
	return p.deleteIf(ctx, func(t *db.Tag) bool { return t.Matches(only) })
}

// DeleteUnchanged is like Delete, but fails with ErrPrecondition if the tag has changed since it
// was read.
func (p *TagPermit) DeleteUnchanged(ctx context.Context, read *db.Tag) error {
	_, err := p.deleteIf(ctx, func(t *db.Tag) bool { return !t.ChangedSince(read) })
	return err
}

// DeleteVersion deletes exactly the version t of the tag, so that any later push wins. It fails
// with *PolicyError if the tag is immutable.
func (p *TagPermit) DeleteVersion(ctx context.Context, t *db.Tag) error {
	s := p.gate.store
	if err := p.gate.checkDeletable(ctx, p.repository, p.tag, t.Digest); err != nil {
		return err
	}
	review := s.db.ReviewEntries(s.records.Now(), db.Review{Kind: db.ReviewManifest, Repository: p.repository, Digest: t.Digest})
	return s.untag(ctx, p.repository, t, db.TagChange{By: p.gate.actor.Name}, t.Record.Timestamp.Step(db.StepUntagged), review)
}

// Undo points the deleted tag to d again, unless a push has set it meanwhile.
func (p *TagPermit) Undo(ctx context.Context, d digest.Digest) error {
	return p.gate.undo(ctx, ImageRef{Repository: p.repository, Tag: p.tag, Digest: d})
}

// deleteIf deletes the tag, and returns its former digest. If condition is not nil and returns
// false for the tag's current state, deleteIf fails with ErrPrecondition instead.
func (p *TagPermit) deleteIf(ctx context.Context, condition func(*db.Tag) bool) (former digest.Digest, _ error) {
	s, repository, tag := p.gate.store, p.repository, p.tag
	actor := p.gate.actor.Name
	client := ctx
	ctx, cancel := s.db.DetachFreeing(ctx)
	defer cancel()
	unlock, err := s.db.Lock(ctx, db.TagKey(repository, tag))
	if err != nil {
		return "", err
	}
	defer unlock()
	attempt := func(ctx context.Context) error {
		t, err := s.db.ReadTag(ctx, repository, tag)
		if err != nil {
			return err
		}
		if t.Digest == "" {
			return cmp.Or(s.finishUntag(ctx, repository, t), fmt.Errorf("%s:%s: %w", repository, tag, ErrTagUnknown))
		}
		if condition != nil && !condition(t) {
			return fmt.Errorf("%s:%s: %w: the tag points to %s", repository, tag, ErrPrecondition, t.Digest)
		}
		if err := s.records.Observe(t.Record.Timestamp, t.Record.Name); err != nil {
			return err
		}
		if err := p.gate.checkDeletable(ctx, repository, tag, t.Digest); err != nil {
			return err
		}
		// Stop if the client has disconnected. The client may since have pushed the tag again
		// through another server, and this old request must not delete that push.
		if client.Err() != nil {
			return context.Cause(client)
		}
		former = t.Digest
		review := s.db.ReviewEntries(s.records.Now(), db.Review{Kind: db.ReviewManifest, Repository: repository, Digest: t.Digest})
		if condition == nil {
			return s.untag(ctx, repository, t, db.TagChange{By: actor}, s.records.Now(), review)
		}
		if err := s.records.AppendAll(ctx, review); err != nil {
			return err
		}
		rec, err := t.ChangedRecord(repository, db.TagChange{By: actor}, t.Record.Timestamp.Next(), s.records.Now())
		if err != nil {
			return err
		}
		if err := s.records.Replace(ctx, rec, t.Record); err != nil {
			return err
		}
		s.reportUntagged(ctx, repository, actor, t)
		return s.unlistTag(ctx, repository, tag, t.Record.Timestamp.Next())
	}
	err = s.db.Retry(ctx, "delete tag "+repository+":"+tag, func(format.Timestamp) error { return s.records.ShareSync(ctx, attempt) })
	return former, err
}

// untag deletes the tag t. It replaces the tag's record with a tombstone that has the timestamp ts
// and keeps the tag's history, and then removes the tag from the tag list. c is the history entry
// for the deletion, so c.Digest must be empty. The reviews are scheduled first.
func (s *Store) untag(ctx context.Context, repository string, t *db.Tag, c db.TagChange, ts format.Timestamp, reviews ...store.Entries) error {
	rec, err := t.ChangedRecord(repository, c, ts, s.records.Now())
	if err != nil {
		return err
	}
	steps := append([]store.Step{{Appends: reviews}}, s.untagSteps(repository, tagChange{t, rec})...)
	if err := s.records.WriteSteps(ctx, steps...); err != nil {
		return err
	}
	s.reportUntagged(ctx, repository, c.By, t)
	return nil
}

// untagSteps returns the steps that write the tombstones of tags, and then remove the tags from the
// tag list and the quota ledgers.
func (s *Store) untagSteps(repository string, removals ...tagChange) []store.Step {
	// store.Entries needs the newest entry first.
	slices.SortStableFunc(removals, func(a, b tagChange) int { return cmp.Compare(b.rec.Timestamp, a.rec.Timestamp) })
	var tombstones []*format.Record
	var names, items []format.ListEntry
	for _, c := range removals {
		item := db.QuotaItem{Kind: db.ItemTag, Repository: repository, Tag: c.tag.Name}
		tombstones = append(tombstones, c.rec)
		names = append(names, format.Drop(c.tag.Name, c.rec.Timestamp))
		items = append(items, format.Drop(item.Entry(), c.rec.Timestamp))
	}
	return []store.Step{
		{Records: tombstones},
		{Appends: []store.Entries{{List: db.TagsList(repository), Entries: names}}},
		{Appends: s.db.LedgerAppends(repository, items)},
	}
}

// replaceTag writes a new version of a tag with a compare-and-swap. It fails with kv.ErrStale if
// the tag has changed since it was read.
//
// The caller has already added an entry for the new version to the tag list. If the write loses to
// a deletion of the tag, that entry may be newer than the tombstone, and would keep the deleted tag
// listed. replaceTag then removes the entry.
func (s *Store) replaceTag(ctx context.Context, repository string, c tagChange) error {
	if err := s.records.Replace(ctx, c.rec, c.tag.Record); !errors.Is(err, kv.ErrStale) {
		return err
	}
	now, err := s.records.Read(ctx, c.rec.Name)
	if err != nil {
		return err
	}
	if now == nil || now.State != format.StateTombstone || now.Timestamp >= c.rec.Timestamp {
		return kv.ErrStale
	}
	// First rewrite the tombstone, which advances its timestamp to that of the list entry. A
	// concurrent undelete of the tag would use that same timestamp, and the removal below would
	// then unlist the restored tag. The compare-and-swap lets only one of the two proceed.
	if err := s.records.Replace(ctx, now, now); err != nil {
		return err
	}
	return cmp.Or(s.records.Append(ctx, db.TagsList(repository), format.Drop(c.tag.Name, c.rec.Timestamp)), kv.ErrStale)
}

// finishUntag removes a deleted tag from the tag list, if an interrupted deletion has left it
// there. If the list entry is not older than the tag's tombstone, the entry belongs to a later push
// of the tag, and is kept.
func (s *Store) finishUntag(ctx context.Context, repository string, t *db.Tag) error {
	if t.Record == nil || t.Record.State != format.StateTombstone {
		return nil
	}
	list, err := s.records.SalvageList(ctx, db.TagsList(repository))
	if err != nil {
		return err
	}
	if e, ok := list.Get(t.Name); !ok || e.Dropped() || e.Timestamp >= t.Record.Timestamp {
		return nil
	}
	return s.unlistTag(ctx, repository, t.Name, t.Record.Timestamp)
}

// unlistTag removes a tag that was deleted with the timestamp ts from the tag list and the quota
// ledgers.
func (s *Store) unlistTag(ctx context.Context, repository, tag string, ts format.Timestamp) error {
	if err := s.records.Append(ctx, db.TagsList(repository), format.Drop(tag, ts)); err != nil {
		return err
	}
	return s.db.RemoveFromLedgers(ctx, db.QuotaItem{Kind: db.ItemTag, Repository: repository, Tag: tag}, ts)
}
