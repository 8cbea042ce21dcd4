package kvtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// CheckRevisions tests that a kv.Watcher notices every kind of change that a writer makes to the
// same group, and that reads do not change a revision. The store must be idle.
func CheckRevisions(t *testing.T, watcher kv.Watcher, writer kv.Store) {
	c := contract{t, t.Context(), writer, "revisions"}
	revision := func() uint64 {
		revisions, err := watcher.Revisions(c.ctx, group, []string{c.key})
		require.NoError(t, err)
		return revisions[0]
	}
	seen := []uint64{0, revision()}
	for i := range 30 {
		w := text("abc", format.Timestamp(time.Now().UnixNano()))
		w.Append = i%5 < 2
		if i%5 == 4 {
			require.NoError(t, writer.Remove(c.ctx, group, c.key))
		} else {
			require.NoError(t, c.write(w))
		}
		now := revision()
		require.NotContains(t, seen, now, "change %d", i)
		_, _, _ = c.read(0, 0)
		require.Equal(t, now, revision())
		seen = append(seen, now)
	}
}
