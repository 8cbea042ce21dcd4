package db

import (
	"cmp"
	"time"

	"github.com/opencontainers/go-digest"
)

// RankOf returns the time by which retention ranks the tag with the manifest d, given the time of
// its last push here. The two differ if an import or a conversion has brought the tag with its
// original push time, and no client has pushed it since.
func (t *Tag) RankOf(d digest.Digest, lastPush time.Time) time.Time {
	return RankIn(t.states(), d, lastPush)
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

// noteConversion gives a converted tag its rank. No version stores that rank at the conversion, so
// that all of a repository's tags get it at once. Only a conversion writes a state without a user
// that is older than its record's Mtime. The tag's next change stores the result in its history.
func (t *Tag) noteConversion() {
	isPlain := t.Digest != "" && t.By == "" && t.Rank.IsZero() && !t.Undeleted
	written := t.Record.Mtime.Time()
	if isPlain && t.Set.Unix() > 0 && written.After(t.Set) {
		t.Rank = t.Set
		t.Converted = written
	}
}
