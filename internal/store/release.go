package store

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Release removes the content of the deleted record with the given name, without waiting for the
// grace period. The content must already be in the trash. If the content's owner log (see
// format.Owners) names another record, Release removes nothing, and EmptyTrash checks the content
// later.
//
// Code that moves content to a new record must guard against a concurrent Release of the old
// record. It must first call Own, and then check that the old record still exists. That way, either
// Release sees the new owner, or the move sees the deletion.
func (s *Records) Release(ctx context.Context, c format.Content, name string) error {
	if c.Empty() {
		return nil
	}
	ctx = kv.Reclaim(ctx)
	o, err := s.ReadOwners(ctx, c.ID)
	if err != nil {
		return pathError("read the owner log of", name, err)
	}
	if slices.ContainsFunc(o.Paths, func(p string) bool { return p != name }) {
		return nil
	}
	if err := s.CheckHealthy(ctx); err != nil {
		return err
	}
	return s.removeContent(ctx, c.Extents)
}

func (s *Records) removeContent(ctx context.Context, extents []format.Extent) error {
	for _, x := range extents {
		if err := s.removeChunks(ctx, x); err != nil {
			return err
		}
	}
	return nil
}

// EmptyTrashNow removes deleted content without waiting for the grace period, so reads of that
// content that are in progress will fail. It keeps the content of the records for which isUpload
// returns true, because they may be completing.
//
// Entries cannot be deleted from the append-only trash logs, so EmptyTrashNow adds an entry that
// marks the content as removed. EmptyTrash later repeats the removal of the chunks, which is
// harmless.
func (s *Records) EmptyTrashNow(ctx context.Context, isUpload func(name string) bool) (Reaped, error) {
	ctx = kv.Reclaim(ctx)
	var total Reaped
	if err := s.VerifyBalanced(ctx); err != nil {
		return total, err
	}
	cursor, _, err := s.TrashCursor(ctx)
	if err != nil {
		return total, err
	}
	var skips Skips
	marked := make(map[format.Extent]bool) // deduplicates extents, because each group's log has the same entries
	for h, err := range s.TrashHours(ctx, len(s.groups.IDs), cursor, s.trashHour()) {
		if err != nil {
			return total, err
		}
		logs, err := s.ReadTrash(ctx, h, len(s.groups.IDs))
		if err != nil {
			return total, err
		}
		for _, l := range logs {
			format.EachTrash(l.Value, func(e format.TrashEntry) {
				isNew := slices.ContainsFunc(e.Content.Extents, func(x format.Extent) bool { return !marked[x] })
				if err != nil || e.Sent != 0 || !isNew || slices.ContainsFunc(e.Paths, isUpload) {
					return
				}
				e.Unneeded, e.Tombstone = true, ""
				kept := total.Kept
				if failed := s.reapContent(ctx, e, &total); failed != nil {
					err = skips.Tolerate(failed)
					return
				}
				if e.Removed || total.Kept > kept {
					return
				}
				for _, x := range e.Content.Extents {
					marked[x] = true
				}
				e.Removed = true
				err = s.AddTrash(ctx, e)
			})
		}
		if err != nil {
			return total, err
		}
	}
	return total, skips.Err()
}
