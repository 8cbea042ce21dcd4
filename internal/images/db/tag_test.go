package db

import (
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ParseTagState and PointsTo skip the history and agree with ParseTag on the rest, whatever the
// user's name.
func FuzzParseTagState(f *testing.F) {
	for _, user := range []string{"", "ci", `,"h":[`, `x,`, `\","h":[],"r":1}`} {
		f.Add(user)
	}
	f.Fuzz(func(t *testing.T, user string) {
		tag := &Tag{Name: "latest"}
		for i, d := range []digest.Digest{"sha256:a", "sha256:b", "", "sha256:a"} {
			ts := format.Timestamp(i + 1)
			rec, err := tag.ChangedRecord("r", TagChange{Digest: d, By: user}, ts, ts)
			require.NoError(t, err)
			state, err := ParseTagState("r", tag.Name, rec)
			require.NoError(t, err)
			tag, err = ParseTag("r", tag.Name, rec)
			require.NoError(t, err)
			require.Equal(t, tag.TagChange, state.TagChange)
			require.Len(t, tag.History, i)
			require.Empty(t, state.History)
			for _, guess := range []digest.Digest{"sha256:a", "sha256:b", "sha256:", "sha256:ab"} {
				require.Equal(t, tag.Digest == guess, PointsTo(rec, guess), guess)
			}
		}
	})
}
