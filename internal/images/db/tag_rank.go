package db

import (
	"cmp"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// RankOf returns the time by which retention ranks the tag with the manifest d, given the time of
// its last push here. The two differ if an import or a conversion has brought the tag with its
// original push time, and no client has pushed it since.
func (t *Tag) RankOf(d digest.Digest, lastPush time.Time) time.Time {
	return RankIn(t.WithConversion(lastPush).states(), d, lastPush)
}

// RankIn is like Tag.RankOf, given the tag's states, newest first.
func RankIn(states []TagChange, d digest.Digest, lastPush time.Time) time.Time {
	state := lastSet(states, d)
	if state.Rank.IsZero() || lastPush.After(state.Arrived()) {
		return lastPush
	}
	return state.Rank
}

// ImportedRank returns the original push time with which the tag was imported, or zero.
func (t *Tag) ImportedRank() time.Time { return t.RankOf(t.Digest, time.Time{}) }

// Arrived returns when this registry got the tag's state.
func (c *TagChange) Arrived() time.Time { return cmp.Or(c.Converted, c.Set) }

// noteConversion gives a converted tag its rank, given the time at which its state was written. No
// version stores that rank at the conversion, so that all of a repository's tags get it at once.
// Only a conversion writes a state without a user that is already old. The tag's next change stores
// the result in its history.
func (t *Tag) noteConversion(written time.Time) {
	isPlain := t.Digest != "" && t.By == "" && t.Converted.IsZero() && !t.Undeleted
	hasOtherRank := !t.Rank.IsZero() && !t.Rank.Equal(t.Set)
	if isPlain && !hasOtherRank && t.Set.Unix() > 0 && written.After(t.Set) {
		t.Rank = t.Set
		t.Converted = written
	}
}

// WithConversion returns the tag with the conversion that its record's Mtime no longer shows, as
// after a restore by 1764a646. lastPush is the time in the tag's back-reference or list entry.
//
// A conversion gives these entries the timestamp of the record, and a restore keeps all three. The
// record's timestamp alone proves nothing, because a repeated push can renew it too, but never with
// the time of these entries.
func (t *Tag) WithConversion(lastPush time.Time) *Tag {
	if t.Record == nil || !lastPush.Equal(t.Record.Timestamp.Time()) || format.IsRepaired(lastPush) {
		return t
	}
	noted := *t
	noted.noteConversion(lastPush)
	return &noted
}
