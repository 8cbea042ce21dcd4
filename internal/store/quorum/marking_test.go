//go:build full

package quorum_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// slowGroup delays the writes to group 3.
type slowGroup struct {
	*kvtest.Mem
	delay time.Duration
}

func (s slowGroup) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if group == 3 {
		select {
		case <-time.After(s.delay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return s.Mem.Write(ctx, group, key, w)
}

func TestStopRecordsUnfinishedWritesAsMissed(t *testing.T) {
	for delay, wantMarks := range map[time.Duration]int{time.Hour: 1, quorum.LastWriteTimeout / 3: 0} {
		synctest.Test(t, func(t *testing.T) {
			groups := kvtest.NewMem(1, 2, 3)
			records, err := store.New(slowGroup{groups, delay}, store.Options{Timeout: time.Minute})
			require.NoError(t, err)
			records.Groups().KeepWriterEntry()
			finish := records.Groups().StartMarkingGaps()
			require.NoError(t, records.Save(t.Context(), "tag:a:1", []byte("x")))

			begun := time.Now() // This is the simulated clock.
			finish()
			require.NoError(t, records.Close())
			require.LessOrEqual(t, time.Since(begun), quorum.LastWriteTimeout+quorum.LastMarkTimeout)
			require.Len(t, groups.Keys(1, "elliptics-registry:missed:3"), wantMarks)
			require.Len(t, groups.Keys(3, "tag:"), 1-wantMarks)
			require.Zero(t, countWriters(t, groups, 1))
			require.Zero(t, countWriters(t, groups, 3))
		})
	}
}

// countWriters returns the number of writer entries in one group.
func countWriters(t *testing.T, groups *kvtest.Mem, group uint32) int {
	t.Helper()
	list := store.NewList(quorum.WritersList)
	list.Add([]byte(groups.Snapshot(group, quorum.WritersList)[quorum.WritersList]))
	return list.Len()
}

// startWriter starts a process whose writes fail if their keys begin with the prefix in refused.
func startWriter(t *testing.T, groups *kvtest.Mem, refused *atomic.Value) (_ *store.Records, finish func()) {
	groups.SetFaults(func(_ uint32, op, key string) (_, _ error) {
		if prefix, _ := refused.Load().(string); prefix != "" && op == "write" && strings.HasPrefix(key, prefix) {
			return kvtest.ErrDown, nil
		}
		return nil, nil
	}, nil)
	records, err := store.New(groups, store.Options{})
	require.NoError(t, err)
	records.Groups().KeepWriterEntry()
	return records, records.Groups().StartMarkingGaps()
}

func TestEntryStaysUnlessTheLastMarksAreStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		var refused atomic.Value
		refused.Store("elliptics-registry:missed:")
		records, finish := startWriter(t, groups, &refused)
		groups.SetDown(3, true)
		require.NoError(t, records.Save(t.Context(), "tag:a:1", []byte("x")))
		finish()
		require.Equal(t, 1, countWriters(t, groups, 1))
	})
}

func TestRefusedEntryFailsNoWriteAndIsStoredLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		var refused atomic.Value
		refused.Store(quorum.WritersList)
		records, finish := startWriter(t, groups, &refused)
		defer finish()
		require.NoError(t, records.Save(t.Context(), "tag:a:1", []byte("x")))
		require.Zero(t, countWriters(t, groups, 1))

		refused.Store("")
		groups.SetDown(3, true)
		time.Sleep(2 * quorum.MarkInterval)
		require.Equal(t, 1, countWriters(t, groups, 1))
		require.Empty(t, groups.Keys(1, "elliptics-registry:missed:"), "a missed renewal needs no catch-up")
	})
}

func TestReadRepairStoresNoEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		other, err := store.New(groups, store.Options{})
		require.NoError(t, err)
		require.NoError(t, other.Save(t.Context(), "tag:a:1", []byte("x")))
		groups.RemovePrefix(3, "tag:")

		records, finish := startWriter(t, groups, new(atomic.Value))
		_, err = records.ReadEverywhere(t.Context(), "tag:a:1")
		require.NoError(t, err)
		time.Sleep(2 * quorum.WriterRenewal)
		finish()
		require.Len(t, groups.Keys(3, "tag:"), 1)
		require.Empty(t, groups.Keys(1, quorum.WritersList))
	})
}
