package images

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// tagChange is a new version of a tag.
type tagChange struct {
	tag *db.Tag // the state before the change
	rec *format.Record
}

// conditional reports whether the request must set its tags with a compare-and-swap, which fails if
// a tag has changed since it was read. That applies to restorations and to requests with a
// precondition.
func (p *put) conditional() bool {
	return p.restore != nil || p.IfUnchanged != nil || len(p.IfMatch)+len(p.IfNoneMatch) > 0
}

// meetsConditions reports whether the request's conditions allow it to set the tag t.
func (p *put) meetsConditions(t *db.Tag) bool {
	if p.ConditionalTag != "" && t.Name != p.ConditionalTag {
		return true
	}
	matches := len(p.IfMatch) == 0 || t.Matches(p.IfMatch)
	return matches && !t.Matches(p.IfNoneMatch) && !t.ChangedSince(p.IfUnchanged)
}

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
		state := db.TagChange{Digest: p.Digest, By: p.tagger(), Undeleted: p.restore != nil, Rank: p.Rank.UTC(), Unreported: p.Unreported}
		rec, err := t.ChangedRecord(p.repository, state, at, now)
		if err != nil {
			return nil, err
		}
		changes = append(changes, tagChange{t, rec})
	}
	return changes, nil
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
