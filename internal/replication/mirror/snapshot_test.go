package mirror

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

// A failed read returns the old value. Without that value, the cache would lose all of its marks.
func TestSnapshotKeepsOldValueForTheReadAfterAChange(t *testing.T) {
	var s snapshot[int]
	increment := func(_ context.Context, old int) int { return old + 1 }
	require.Equal(t, 1, s.get(t.Context(), increment))
	s.forget()
	require.Equal(t, 2, s.get(t.Context(), increment))
}
