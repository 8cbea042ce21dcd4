package catchup_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// watched is a store with two registries that look for killed processes.
type watched struct {
	*testing.T
	groups  *kvtest.Mem
	records *store.Records
}

func watch(t *testing.T) *watched {
	w := &watched{T: t, groups: kvtest.NewMem(1, 2, 3)}
	for range 2 {
		w.records = w.open(0)
		t.Cleanup(catchup.Start(w.records, catchup.Options{}))
		time.Sleep(7 * time.Second)
	}
	return w
}

func (w *watched) open(clockError time.Duration) *store.Records {
	records, err := store.New(w.groups, store.Options{Now: func() time.Time { return time.Now().Add(clockError) }})
	require.NoError(w, err)
	w.Cleanup(func() { _ = records.Close() })
	return records
}

// write starts a process that writes once, and does not renew its entry.
func (w *watched) write(clockError time.Duration) *quorum.Groups {
	gs := w.open(clockError).Groups()
	gs.KeepWriterEntry()
	require.NoError(w, gs.Write(w.Context(), 0, func(context.Context, uint32) error { return nil }, nil))
	return gs
}

func renew(gs *quorum.Groups) (suspend func()) {
	return loop.Start(context.Background(), func(ctx context.Context) {
		for range loop.Every(ctx, 10*time.Second) {
			_ = gs.RenewWriterEntry(ctx) // It fails during an outage.
		}
	})
}

// catchUps counts and clears the marks that appear in the given number of minutes.
func (w *watched) catchUps(minutes int) (n int) {
	for range minutes {
		time.Sleep(time.Minute)
		marks, err := w.records.Groups().GapMarks(w.Context())
		require.NoError(w, err)
		if len(marks) > 0 {
			n++
			require.Len(w, marks, 3)
			require.NoError(w, w.records.Groups().ClearGapMarks(w.Context(), marks))
		}
	}
	return n
}

func TestOnlyAnAbandonedEntryExpires(t *testing.T) {
	for _, clockError := range []time.Duration{0, -day, day} {
		synctest.Test(t, func(t *testing.T) {
			w := watch(t)
			gs := w.write(clockError)
			for range 2 {
				suspend := renew(gs)
				require.Zero(t, w.catchUps(8))
				suspend()
				require.Equal(t, 1, w.catchUps(4))
				require.Zero(t, w.catchUps(8))
			}
			require.NoError(t, gs.RenewWriterEntry(t.Context()))
			require.NoError(t, gs.RemoveWriterEntry(t.Context()))
			require.Zero(t, w.catchUps(8))
		})
	}
}

func TestOutageExpiresNoEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watch(t)
		gs := w.write(0)
		time.Sleep(time.Minute)
		for _, isDown := range []bool{true, false} {
			w.groups.SetDown(1, isDown)
			w.groups.SetDown(2, isDown)
			time.Sleep(2 * time.Minute)
		}
		defer renew(gs)()
		require.Zero(t, w.catchUps(8))
	})
}

func TestCrashLoopCostsOneCatchUpInFiveMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watch(t)
		catchUps := 0
		for range 20 {
			w.write(0)
			catchUps += w.catchUps(1)
		}
		require.Equal(t, 4, catchUps)
		w.catchUps(10)
		list, err := w.records.List(t.Context(), quorum.WritersList)
		require.NoError(t, err)
		require.Zero(t, list.Len())
	})
}
