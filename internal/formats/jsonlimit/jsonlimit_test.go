package jsonlimit

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// generate returns a random JSON value and the number of its entries.
func generate(t *rapid.T, depth int) (value any, entries int) {
	text := rapid.StringOf(rapid.RuneFrom([]rune(`a,[{"\`)))
	if depth == 0 || rapid.Bool().Draw(t, "scalar") {
		return text.Draw(t, "text"), 0
	}
	array, object := []any{}, map[string]any{}
	for _, key := range rapid.SliceOfNDistinct(text, 0, 4, rapid.ID).Draw(t, "keys") {
		child, n := generate(t, depth-1)
		array, object[key], entries = append(array, child), child, entries+n+1
	}
	if rapid.Bool().Draw(t, "array") {
		return array, max(entries, 1)
	}
	return object, max(entries, 1)
}

func TestLimitIsExact(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want, entries := generate(t, 3)
		data, err := json.Marshal(want)
		require.NoError(t, err)
		var got any
		require.ErrorIs(t, Unmarshal(data, &got, entries-1), ErrTooManyValues)
		require.Nil(t, got)
		require.NoError(t, Unmarshal(data, &got, entries))
		require.Equal(t, want, got)
	})
}
