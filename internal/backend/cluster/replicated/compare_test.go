package replicated_test

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func (ms *machines) Digest(ctx context.Context, member uint64, first wire.ID) (*replicated.Digest, error) {
	if s := ms.store(member); s != nil {
		return s.Digest(ctx, first)
	}
	return nil, wire.ErrNoRoute
}

func (ms *machines) CheckRange(ctx context.Context, member uint64, first wire.ID) error {
	if s := ms.store(member); s != nil {
		return s.CheckRange(ctx, first)
	}
	return wire.ErrNoRoute
}

// noBackgroundComparison keeps the members from comparing on their own. Such a comparison would
// replace the result of a test's comparison, or stop a diverged member too early.
var noBackgroundComparison = replicated.Config{CompareInterval: time.Hour}

// compareAll compares all records of a member with the records of the other members, and returns
// the result.
func compareAll(t *testing.T, s *replicated.KV, enforce bool) (pass replicated.Comparison) {
	t.Helper()
	for pass.Finished.IsZero() {
		require.NoError(t, s.CompareNextRange(t.Context(), &pass, enforce))
	}
	return pass
}

// writeOutsideLog stops a member, adds a record to its data directory without using the Raft log,
// and restarts the member.
func (ms *machines) writeOutsideLog(id uint64) *replicated.KV {
	dir := ms.stop(id)
	n, err := openNode(dir)
	require.NoError(ms.t, err)
	require.NoError(ms.t, local.New(n, 1, local.Options{Namespace: "TEST"}).Write(ms.t.Context(), 1, "file:outside", kv.Write{Data: [][]byte{{1}}, Flags: format.FlagsFile}))
	require.NoError(ms.t, n.Close())
	s := ms.start(id, dir).store
	require.NoError(ms.t, s.Member().ReadBarrier(ms.t.Context()))
	return s
}

// hasRaceDetector reports whether the test binary was built with -race.
func hasRaceDetector() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// Writes, appends, and removals during a comparison of several ranges cause no false alarm. The
// test is not parallel, because the load of other tests would make the comparisons time out.
func TestCompareUnderLoad(t *testing.T) {
	longtest.SkipConcurrent(t)
	ms := newMachinesWith(t, 3, noBackgroundComparison)
	stable := 5000
	if testing.Short() || hasRaceDetector() {
		// With the race detector, Pebble's own checks make each lookup take milliseconds, so the
		// digest of a full range would time out.
		stable = 200
	}
	parts := make([]kv.Part, stable)
	for i := range parts {
		parts[i] = kv.Part{Key: fmt.Sprint("file:", i), Write: &kv.Write{Data: [][]byte{{1}}, Flags: format.FlagsFile}}
	}
	for batch := range slices.Chunk(parts, 100) { // With the race detector, one large batch times out.
		ms.store(1).Batch(t.Context(), 1, batch)
		require.NoError(t, batch[0].Err)
	}
	ms.awaitLeader()
	ms.storeEverywhere(1, true)

	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	var slowdown atomic.Int64
	if hasRaceDetector() {
		slowdown.Store(2) // At full speed, the writers would starve the comparison for minutes.
	}
	defer writers.Wait()
	defer cancel()
	for _, id := range ms.ids() {
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprint("dir:", i%7)
				_ = ms.store(id).Write(ctx, 1, key, kv.Write{Data: [][]byte{{1}}, Append: i%2 == 0, Timestamp: format.Timestamp(i), Flags: format.FlagsDirLog})
				if i%3 == 0 {
					_ = ms.store(id).Remove(ctx, 1, key)
					time.Sleep(time.Millisecond << min(3*slowdown.Load(), 10)) // leave CPU time for the comparison
				}
			}
		})
	}
	for i := range 6 {
		s := ms.store(uint64(i%3 + 1))
		var pass replicated.Comparison
		for timeouts := 0; pass.Finished.IsZero(); {
			next := pass
			err := s.CompareNextRange(t.Context(), &next, true)
			require.Empty(t, next.Differing)
			// This test runs in real time, so a digest can time out on a busy machine. Repeat the
			// range then, with slower writers.
			if errors.Is(err, context.DeadlineExceeded) || len(next.NotCompared) > 0 {
				timeouts++
				slowdown.Add(1)
				require.Less(t, timeouts, 10, "the range is never compared: %v", err)
				continue
			}
			require.NoError(t, err)
			pass = next
		}
		require.InDelta(t, stable+4, pass.Records, 4)
		require.Equal(t, &pass, s.LastComparison())
	}
}

func TestDivergedMemberStaysStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 3, noBackgroundComparison)
		v := ms.storeEverywhere(1, false)
		wrong := ms.writeOutsideLog(3)

		// Stop member 2. The two remaining members differ, and cannot tell which of them is right.
		dir := ms.stop(2)
		require.NoError(t, wrong.Member().ReadBarrier(t.Context()))
		pass := compareAll(t, ms.store(1), true)
		require.Equal(t, []uint64{3}, pass.Differing)
		require.Equal(t, []uint64{2}, pass.NotCompared)
		require.Empty(t, pass.Diverged)
		require.NoError(t, ms.start(2, dir).store.Member().ReadBarrier(t.Context()))

		require.Equal(t, []uint64{3}, compareAll(t, ms.store(1), false).Diverged)
		require.NoError(t, wrong.Member().Err(), "a dry run stops no member")
		require.Equal(t, []uint64{3}, compareAll(t, ms.store(1), true).Diverged)
		require.ErrorIs(t, wrong.Member().Err(), consensus.ErrDiverged)

		wrong = ms.start(3, ms.stop(3)).store
		require.ErrorIs(t, wrong.Member().Err(), consensus.ErrDiverged)
		ctx, _ := permitStale(t.Context())
		err := v.read(ctx, wrong)
		require.Error(t, err)
		require.False(t, kv.IsLost(err), err)
		kept, err := wrong.ReadLocal(t.Context(), "file:outside", 0, 0)
		require.NoError(t, err, "its data can still be exported")
		kept.Release()
		require.NoError(t, v.read(t.Context(), ms.store(1)))
	})
}

func TestCompareInBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 3, noBackgroundComparison)
		ms.storeEverywhere(1, false)
		ms.writeOutsideLog(3)
		ms.config.CompareInterval = time.Millisecond
		wrong := ms.start(3, ms.stop(3)).store
		require.Eventually(t, func() bool { return errors.Is(wrong.Member().Err(), consensus.ErrDiverged) }, time.Minute, 10*time.Millisecond)
		require.Equal(t, []uint64{3}, wrong.LastComparison().Diverged)
	})
}

// Two copies of a record have the same metadata but different data. This happens to a list when two
// members have missed different appends.
func TestCompareFindsDifferentData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachinesWith(t, 3, noBackgroundComparison)
		v, damaged := ms.storeEverywhere(1, false), ms.storeEverywhere(2, false)
		ms.damage(2, damaged)
		require.Empty(t, compareAll(t, ms.store(1), true).Differing, "damage is not divergence")

		wrong := ms.store(3)
		r, index, err := wrong.Record(t.Context(), wrong.ID(v.key))
		require.NoError(t, err)
		r.Data[0]++
		require.NoError(t, wrong.Member().Do(t.Context(), func(m *consensus.Member) error {
			return m.RepairRecord(consensus.Key(wrong.ID(v.key)), r, index)
		}))
		require.Equal(t, []uint64{3}, compareAll(t, ms.store(1), true).Diverged)
	})
}
