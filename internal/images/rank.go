package images

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// SetRank stores the original push time of an imported tag (see db.TagChange.Rank). It does nothing
// if the tag has changed since it was read.
func (s *Store) SetRank(ctx context.Context, repository string, read *db.Tag, rank time.Time) error {
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	unlock, err := s.db.Lock(ctx, db.TagKey(repository, read.Name))
	if err != nil {
		return err
	}
	defer unlock()
	return s.db.Retry(ctx, "set the rank of "+repository+":"+read.Name, func(format.Timestamp) error {
		t, err := s.db.ReadTag(ctx, repository, read.Name)
		if err != nil {
			return err
		}
		if t.Digest == "" || t.ChangedSince(read) {
			return nil
		}
		tags, err := s.records.SalvageList(ctx, db.TagsList(repository))
		if err != nil {
			return err
		}
		states := append([]db.TagChange{t.TagChange}, t.History...)
		states[0].Rank = rank.UTC()
		rec, err := (&db.Tag{Name: t.Name}).RecordWithHistory(repository, states, t.Record.Timestamp.Next())
		if err != nil {
			return err
		}
		rec.Mtime = t.Record.Mtime
		// Backups and inventories reread a tag only if its entry has changed.
		if listed, ok := tags.Get(t.Name); ok && !listed.Dropped() {
			e := entryWithTime(t.Name, rec.Timestamp, db.TagSet(listed))
			e.Size = uint64(s.records.Now()) // see db.Announced
			if err := s.records.Append(ctx, db.TagsList(repository), e); err != nil {
				return err
			}
		}
		return s.replaceTag(ctx, repository, tagChange{t, rec})
	})
}
