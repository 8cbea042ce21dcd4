package driverfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

func TestCompactionKeepsTheMarkOfDamage(t *testing.T) {
	groups := kvtest.NewMem(1)
	fs := newTestFS(t, groups, store.Options{})
	for _, p := range []string{"/dir/a", "/dir/a", "/dir/b", "/dir/c"} {
		require.NoError(t, fs.Put(t.Context(), p, nil))
	}
	groups.Damage(1, "dir:/dir")
	_, err := fs.dir("/dir").Compact(t.Context(), func(int, int) bool { return true })
	require.Error(t, err)
	_, err = newTestFS(t, groups, store.Options{}).ListAll(t.Context(), "/dir")
	require.ErrorIs(t, err, ErrIncomplete)
}

// The damage has destroyed the journal's own path, so a backfill cannot copy the mark.
func TestBackfillDoesNotOutvoteDamage(t *testing.T) {
	synctest.Test(t, testBackfillDoesNotOutvoteDamage) // A backfill waits for the writes in flight.
}

func testBackfillDoesNotOutvoteDamage(t *testing.T) {
	time.Sleep(time.Until(timescale.Epoch))
	groups := kvtest.NewMem(1, 2)
	first := newTestFS(t, groups, store.Options{})
	require.NoError(t, first.Put(t.Context(), "/dir/a", nil))
	backfill := func(fs *FS) error {
		_, err := check.NewChecker(fs.store, check.Options{Repair: true}).Backfill(t.Context())
		return err
	}
	require.NoError(t, backfill(first))
	require.NoError(t, first.store.Close())
	groups.ReplaceDisk(2)
	groups.Values[1]["dir:/dir"] = kvtest.Stored{Data: make([]byte, 50), Timestamp: 1, Flags: format.FlagsDirLog}

	fs := newTestFS(t, groups, store.Options{})
	require.ErrorContains(t, backfill(fs), check.RemedyFsck)
	findings, err := NewChecker(fs, CheckOptions{Options: check.Options{Repair: true}}).CheckListings(t.Context(), 1)
	require.NoError(t, err)
	require.Empty(t, unrepaired(findings))
	require.NoError(t, backfill(fs))
	require.True(t, listed(t, fs, "/dir/a"))
}
