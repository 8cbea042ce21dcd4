package store

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// reap processes one trash entry, which may name content, a record's tombstone, or both. It removes
// the content unless a record still references it, and removes the tombstone unless the record's
// name is in use again.
func (s *Records) reap(ctx context.Context, e format.TrashEntry, r *Reaped) error {
	if !e.Content.Empty() {
		if err := s.reapContent(ctx, e, r); err != nil {
			return err
		}
	}
	if e.Tombstone == "" {
		return nil
	}
	removed, err := s.removeTombstone(ctx, e.Tombstone)
	if removed {
		r.Tombstones++
	}
	return err
}

// reapContent removes those extents of a trash entry that no record references.
//
// It postpones the removal by one grace period if the content's owner log, or a record that may
// have referenced the content, has changed recently. A reader may then still be using the extents,
// or they may be moving to another record.
func (s *Records) reapContent(ctx context.Context, e format.TrashEntry, r *Reaped) error {
	needed, o, tombstones, err := s.readOwnerRecords(ctx, e.Content.ID, e.Paths)
	if kv.IsDamage(err) {
		// Without the owner log, it is unknown which other records reference the content, so keep
		// the content. If the content is garbage, the "fsck" command finds it once the log is
		// readable again.
		s.groups.Warn("owners", "the owner log of deleted content cannot be read; the content is kept", "content", e.Content.ID, "error", err)
		r.Kept++
		return nil
	}
	if err != nil {
		return err
	}
	var lost []format.Extent
	for _, x := range e.Content.Extents {
		if !needed[x.ID] {
			lost = append(lost, x)
		}
	}
	if len(lost) < len(e.Content.Extents) && e.Sent == 0 {
		r.Kept++
	}
	if len(lost) == 0 {
		return nil
	}
	again := format.TrashEntry{Content: format.Content{ID: e.Content.ID, Extents: lost}, Paths: e.Paths, Sent: e.Sent}
	if e.Sent.Time().Add(MinContentGrace).After(s.opt.Now()) { // the upload may still be in progress
		return s.AddTrash(ctx, again)
	}
	if !e.Unneeded && o.Timestamp > format.Timestamp(s.opt.Now().Add(-s.opt.TrashGrace).UnixNano()) {
		again.Unneeded = true
		return s.AddTrash(ctx, again)
	}
	if err := s.groups.CheckHealthy(ctx); err != nil {
		return err
	}
	isFinal, err := s.finalize(ctx, e, tombstones)
	if err != nil {
		return err
	}
	if !isFinal {
		r.Kept++
		return s.AddTrash(ctx, again)
	}
	if err := s.removeContent(ctx, lost); err != nil {
		return err
	}
	if !e.Removed { // a repeated removal does not count
		for _, x := range lost {
			r.Chunks += x.Chunks()
		}
	}
	// The entry may list only some extents of the content, and the others still need the log.
	if !needed[e.Content.ID] && len(lost) == len(e.Content.Extents) && len(o.Paths) > 0 {
		return s.groups.RemoveEverywhere(ctx, format.OwnerKey(e.Content.ID))
	}
	return nil
}

// finalize reports whether no stalled Revive can undo the tombstones of the storage driver's files,
// whose names are absolute paths, and bring a file back without its content.
//
// A Revive can win in a group that lacks the tombstone, so every group must have it. It also wins
// on a disk that is replaced later, so the entry's tombstones then move beyond the revived version.
func (s *Records) finalize(ctx context.Context, e format.TrashEntry, tombstones []*format.Record) (bool, error) {
	for _, rec := range tombstones {
		if len(s.groups.IDs) == 1 || !path.IsAbs(rec.Name) {
			continue
		}
		if isEverywhere, err := s.Unanimous(ctx, rec); !isEverywhere {
			return false, err
		}
		losesToRevive := rec.Timestamp == rec.Timestamp.After() && slices.Contains(e.Paths, rec.Name)
		if !losesToRevive || e.Removed {
			continue
		}
		final := *rec
		final.Timestamp = rec.Timestamp.Next().After()
		err := s.Remove(ctx, &final, rec)
		if errors.Is(err, kv.ErrStale) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
	return true, nil
}

// Needed returns the IDs of the content and of its extents, as far as records still reference them.
// It checks the records at the given paths, and then the records in the content's owner log (see
// format.Owners). It also returns that log, with Timestamp set to the latest change to the log or
// to any of these records.
//
// Needed does not miss content that is moving from one record to another. A move first adds both
// paths to the owner log, then creates the new record, and finally deletes the old record. The log
// lists the old record first, so if Needed finds that record deleted, the new record already
// exists. If the log changes in the meantime, Needed starts over.
//
// Needed queries all groups, because a failed write may have left a version of a record in a single
// group. A later read could return that version, so its content must stay.
func (s *Records) Needed(ctx context.Context, id format.ContentID, paths []string) (needed map[format.ContentID]bool, o format.Owners, err error) {
	needed, o, _, err = s.readOwnerRecords(ctx, id, paths)
	return needed, o, err
}

// readOwnerRecords implements Needed, and also returns the tombstones that it has read.
func (s *Records) readOwnerRecords(
	ctx context.Context, id format.ContentID, paths []string,
) (needed map[format.ContentID]bool, o format.Owners, tombstones []*format.Record, err error) {
	if o, err = s.ReadOwners(ctx, id); err != nil {
		return nil, o, nil, err
	}
	for range maxAttempts {
		needed = make(map[format.ContentID]bool)
		tombstones = nil
		var changed format.Timestamp
		order := slices.Clone(paths)
		for _, p := range o.Paths {
			if !slices.Contains(order, p) {
				order = append(order, p)
			}
		}
		for _, p := range order {
			rec, err := s.groups.ReadRecordEverywhere(ctx, p)
			if err != nil {
				return nil, o, nil, fmt.Errorf("%s: %w", p, err)
			}
			if rec == nil {
				continue
			}
			if rec.Unknown() {
				return nil, o, nil, fmt.Errorf("%w: the record of %s is unreadable in every group", format.ErrDamaged, p)
			}
			changed = max(changed, rec.Changed())
			if !rec.Exists() {
				tombstones = append(tombstones, rec)
				continue
			}
			needed[rec.Content.ID] = true
			for _, x := range rec.Content.Extents {
				needed[x.ID] = true
			}
		}
		again, err := s.ReadOwners(ctx, id)
		if err != nil {
			return nil, o, nil, err
		}
		if again.Timestamp == o.Timestamp && len(again.Paths) == len(o.Paths) {
			o.Timestamp = max(o.Timestamp, changed)
			return needed, o, tombstones, nil
		}
		o = again
	}
	return nil, o, nil, quorum.ErrConcurrent
}

// removeTombstone removes the tombstone of a deleted path. It first writes the tombstone over every
// older replica. Otherwise, an interrupted removal could leave only an older replica, which would
// bring the file back.
func (s *Records) removeTombstone(ctx context.Context, p string) (removed bool, err error) {
	rec, err := s.groups.ReadRecordEverywhere(ctx, p)
	if err != nil {
		return false, err
	}
	if rec == nil || rec.Exists() {
		return false, nil
	}
	if err := s.groups.CheckHealthy(ctx); err != nil {
		return false, err
	}
	raw := rec.Encode()
	for _, g := range s.groups.IDs {
		have, err := s.groups.ReadCopy(ctx, g, p)
		if errors.Is(err, kv.ErrCorrupt) || err == nil && have.Record != nil && have.Record.Timestamp < rec.Timestamp {
			err = s.groups.WriteCopy(ctx, g, quorum.Copy{Record: rec, Raw: raw})
		}
		if kv.IsConflict(err) || err == nil && have.Record != nil && have.Record.Timestamp > rec.Timestamp {
			return false, nil // the path is in use again
		}
		if err != nil {
			return false, fmt.Errorf("group %d: %w", g, err)
		}
	}
	return true, s.groups.RemoveEverywhere(ctx, format.RecordKey(p))
}

// maxConcurrentRemoves limits how many chunks of one extent are removed concurrently.
const maxConcurrentRemoves = 16

func (s *Records) removeChunks(ctx context.Context, x format.Extent) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentRemoves)
	for n := range x.Chunks() {
		g.Go(func() error { return s.groups.RemoveEverywhere(ctx, format.ChunkKey(x.ID, n)) })
	}
	return g.Wait()
}
