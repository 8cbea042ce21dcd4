package images

import (
	"context"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file defines the times and authors that a backup keeps, and that a Loader writes again.
// Backups store these types in JSON, so their field names are permanent.

// ManifestTimes says who pushed a manifest, and when. The zero value means that this is unknown.
type ManifestTimes struct {
	By     string    `json:"by,omitempty"`
	Pushed time.Time `json:"pushed,omitzero"`
	// FirstPushed is zero unless a repeated push has advanced Pushed.
	FirstPushed time.Time `json:"first_pushed,omitzero"`
	// Renewed is when the manifest's record was last modified (its Mtime), for example by a
	// repeated push. It is zero if that time equals Pushed.
	Renewed time.Time `json:"renewed,omitzero"`
	// Version is the timestamp of the manifest's record.
	Version format.Timestamp `json:"version,omitempty"`
}

// ManifestTimesOf returns who pushed the manifest m and when, in the form that a backup stores. rec
// is the manifest's record.
func ManifestTimesOf(m *db.Manifest, rec *format.Record) ManifestTimes {
	return ManifestTimes{By: m.By, Pushed: m.Pushed.UTC(), FirstPushed: m.FirstPushed, Renewed: unlessEqual(rec.Mtime.Time(), m.Pushed), Version: rec.Timestamp.Step(0)}
}

// TagTimes holds the times that a backup must store for a tag in addition to the tag's history. The
// zero value means that these times are unknown.
type TagTimes struct {
	// Listed is when the tag was set, according to its entry in the tag list. Pushed is when the
	// tag was last pushed, even if that push changed nothing. Each field is zero if it equals the
	// time of the tag's last change (db.TagChange.Set), which is the usual case.
	Listed time.Time `json:"listed,omitzero"`
	Pushed time.Time `json:"pushed,omitzero"`
	// Version is the timestamp of the tag's record.
	Version format.Timestamp `json:"version,omitempty"`
}

// TagTimes returns the times that a backup stores for the tag t. t.Record must not be nil. e is the
// tag's entry in the tag list.
func (s *Store) TagTimes(ctx context.Context, repository string, t *db.Tag, e format.ListEntry) (TagTimes, error) {
	if t.Digest == "" {
		return TagTimesOf(t, e, nil), nil
	}
	backrefs, err := s.records.SalvageList(ctx, db.BackrefList(repository, t.Digest))
	return TagTimesOf(t, e, backrefs), err
}

// TagTimesOf is like Store.TagTimes, given the back-references of the tag's manifest, if any.
func TagTimesOf(t *db.Tag, e format.ListEntry, backrefs *store.List) TagTimes {
	times := TagTimes{Version: t.Record.Timestamp}
	if t.Digest != "" {
		times.Pushed = unlessEqual(db.LastPushIn(backrefs, t.Name, t.TagChange), t.Set)
		times.Listed = unlessEqual(db.TagSet(e), t.Set)
	}
	return times
}

// unlessEqual returns t in UTC, or the zero time if t equals byDefault.
func unlessEqual(t, byDefault time.Time) time.Time {
	if t.Equal(byDefault) {
		return time.Time{}
	}
	return t.UTC()
}

// orDefault returns t, or byDefault if t is zero. It reverses unlessEqual.
func orDefault(t, byDefault time.Time) time.Time {
	if t.IsZero() {
		return byDefault
	}
	return t
}
