package state

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWithheldRefusesAllTokensBeyondItsLimit(t *testing.T) {
	var ids []string
	for i := range maxWithheld {
		ids = append(ids, strconv.Itoa(i))
	}
	w, grown := Withheld{}.With(ids)
	require.True(t, grown && w.Has("7"))
	require.False(t, w.Has("other"))
	_, grown = w.With(ids[:3])
	require.False(t, grown)

	w, grown = w.With([]string{"last"})
	require.True(t, grown && w.Has("7") && w.Has("other"))
	require.Empty(t, w.IDs)
	w, grown = w.With([]string{"more"})
	require.True(t, w.All && !grown)
}
