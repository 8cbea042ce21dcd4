package db

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// RankOf returns the time by which retention ranks the tag with the manifest d, given the time of
// its last push here. The two differ if an import has brought the tag with its original push time,
// and no client has pushed it since.
func (t *Tag) RankOf(d digest.Digest, lastPush time.Time) time.Time {
	return RankIn(t.states(), d, lastPush)
}

// RankIn is like Tag.RankOf, given the tag's states, newest first.
func RankIn(states []TagChange, d digest.Digest, lastPush time.Time) time.Time {
	state := lastSet(states, d)
	if state.Rank.IsZero() || lastPush.After(state.Set) {
		return lastPush
	}
	return state.Rank
}

// ImportedRank returns the original push time with which the tag was imported, or zero.
func (t *Tag) ImportedRank() time.Time { return t.RankOf(t.Digest, time.Time{}) }
