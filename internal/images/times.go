package images

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file defines the times and authors that a backup keeps, and that a Loader writes again.
// Backups store these types in JSON, so their field names are permanent.

// ManifestTimes says who pushed a manifest, and when. The zero value means that this is unknown.
type ManifestTimes struct {
	By     string    `json:"by,omitempty"`
	Pushed time.Time `json:"pushed,omitzero"`
	// Renewed is the Mtime of the manifest's record, or zero if that equals Pushed.
	Renewed time.Time `json:"renewed,omitzero"`
	// Version is the timestamp of the manifest's record.
	Version format.Timestamp `json:"version,omitempty"`
}

// ManifestTimesOf returns the times of the manifest m, whose record is rec.
func ManifestTimesOf(m *db.Manifest, rec *format.Record) ManifestTimes {
	return ManifestTimes{By: m.By, Pushed: m.Pushed.UTC(), Renewed: unlessEqual(rec.Mtime.Time(), m.Pushed), Version: rec.Timestamp.Step(0)}
}

// TagTimes holds the times of a tag that its history lacks. The zero value means that they are
// unknown.
type TagTimes struct {
	// Listed is the result of db.TagSet, and Pushed is the result of db.DB.LastPush. Each is zero
	// if it equals the time of the tag's newest state.
	Listed time.Time `json:"listed,omitzero"`
	Pushed time.Time `json:"pushed,omitzero"`
	// Version is the timestamp of the tag's record.
	Version format.Timestamp `json:"version,omitempty"`
}

// TagTimes returns the times of a tag that has a record. e is the tag's entry in the tag list.
func (s *Store) TagTimes(ctx context.Context, repository string, t *db.Tag, e format.ListEntry) (TagTimes, error) {
	times := TagTimes{Version: t.Record.Timestamp}
	if t.Digest == "" {
		return times, nil
	}
	pushed, err := s.db.LastPush(ctx, repository, t.Name, t.TagChange)
	times.Pushed = unlessEqual(pushed, t.Set)
	times.Listed = unlessEqual(db.TagSet(e), t.Set)
	return times, err
}

// unlessEqual returns t, or the zero time if t equals the default.
func unlessEqual(t, byDefault time.Time) time.Time {
	if t.Equal(byDefault) {
		return time.Time{}
	}
	return t.UTC()
}

// orDefault is the inverse of unlessEqual.
func orDefault(t, byDefault time.Time) time.Time {
	if t.IsZero() {
		return byDefault
	}
	return t
}
