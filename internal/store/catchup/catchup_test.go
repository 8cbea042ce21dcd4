package catchup_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// afterOutage is a store whose group 3 has returned without the second of two blobs.
type afterOutage struct {
	*kvtest.Mem
	records  *store.Records
	scans    int
	connects atomic.Uint64
}

func newOutage(t *testing.T) *afterOutage {
	o := &afterOutage{Mem: kvtest.NewMem(1, 2, 3)}
	s := imagestest.NewStore(t, o.Mem, db.Options{})
	o.records = s.DB().Records()
	imagestest.PutBlob(t, s, repository, kvtest.Random(100_000, 1))
	complete := o.Snapshot(3, "chunk:")
	o.SetDown(3, true)
	imagestest.PutBlob(t, s, repository, kvtest.Random(1<<20, 2))
	synctest.Wait()
	require.NoError(t, o.records.Groups().SaveGapMarks(t.Context()))
	o.SetDown(3, false)
	o.SetFaults(func(group uint32, op, key string) (_, _ error) {
		if complete[key] != "" {
			t.Errorf("%s of %s, which every group has", op, key)
		}
		if op == "scan" && group == 1 {
			o.scans++
		}
		return nil, nil
	}, nil)
	return o
}

// passes returns the number of passes, each of which counts and then lists the records.
func (o *afterOutage) passes() int {
	o.Lock()
	defer o.Unlock()
	return o.scans / 2
}

func (o *afterOutage) requireState(t *testing.T, marks, missingChunks int) {
	t.Helper()
	found, err := o.records.Groups().GapMarks(t.Context())
	require.NoError(t, err)
	require.Len(t, found, marks)
	require.Len(t, o.Keys(3, "chunk:"), len(o.Keys(1, "chunk:"))-missingChunks)
}

func TestOneRegistryCopiesAtTheGivenRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t)
		for range 2 {
			defer catchup.Start(o.records, catchup.Options{Rate: 4 << 10, Reconnects: o.connects.Load})()
			time.Sleep(time.Second)
		}
		time.Sleep(3 * time.Minute)
		require.NotEqual(t, o.Keys(1, "chunk:"), o.Keys(3, "chunk:"))
		time.Sleep(10 * time.Minute)
		o.requireState(t, 0, 0)
		require.Equal(t, 1, o.passes())
	})
}

func TestNothingIsCopiedWhenTurnedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t)
		defer catchup.Start(o.records, catchup.Options{})()
		time.Sleep(time.Hour)
		o.requireState(t, 1, 8)
	})
}

func TestNothingIsCopiedWhileAGroupIsWiped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t)
		o.ReplaceDisk(2)
		defer catchup.Start(o.records, catchup.Options{Rate: 1 << 30, Reconnects: o.connects.Load})()
		time.Sleep(5 * time.Minute)
		o.requireState(t, 1, 8)
		require.Contains(t, catchup.Obstacle(t.Context(), o.records), "group 2")
	})
}

func TestUnhealableDamageKeepsTheMarkButStopsNoCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t)
		o.Damage(1, "users:")
		o.Damage(2, "users:")
		damaged := o.Snapshot(1, "users:")
		defer catchup.Start(o.records, catchup.Options{Rate: 1 << 30, Reconnects: o.connects.Load})()
		time.Sleep(time.Hour)
		o.requireState(t, 1, 0)
		require.Equal(t, damaged, o.Snapshot(1, "users:"))
		require.Less(t, o.passes(), 10)
		require.Regexp(t, `groups \[1 2\].*run "repair"`, catchup.Obstacle(t.Context(), o.records))
	})
}

func TestObstacleNamesItsRemedyAndEndsWithARestart(t *testing.T) {
	for remedy, fault := range map[string]struct {
		ops string
		err error
	}{
		"restart that group's server": {"read write remove", wire.ErrInvalid},
		"free space":                  {"write", kv.ErrNoSpace},
		"restart its server":          {"write", kv.ErrReadOnly},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := newOutage(t)
			o.SetFaults(func(group uint32, op, key string) (_, _ error) {
				if group == 3 && strings.Contains(fault.ops, op) && strings.HasPrefix(key, "blob:") {
					return fault.err, nil
				}
				return nil, nil
			}, nil)
			defer catchup.Start(o.records, catchup.Options{Rate: 1 << 30, Reconnects: o.connects.Load})()
			time.Sleep(2 * time.Hour)
			require.Regexp(t, "group 3.*"+remedy, catchup.Obstacle(t.Context(), o.records))

			o.SetFaults(nil, nil)
			o.connects.Add(1)
			time.Sleep(time.Minute)
			o.requireState(t, 0, 0)
			require.Empty(t, catchup.Obstacle(t.Context(), o.records))
		})
	}
}

func TestARunningPassShowsNoEarlierError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t)
		o.SetFaults(func(group uint32, op, key string) (_, _ error) {
			if group == 3 && op == "write" && format.IsChunk(key) {
				return kv.ErrNoSpace, nil
			}
			return nil, nil
		}, nil)
		defer catchup.Start(o.records, catchup.Options{Rate: 4 << 10, Reconnects: o.connects.Load})()
		for end := time.Now().Add(time.Hour); catchup.Obstacle(t.Context(), o.records) == ""; {
			require.True(t, time.Now().Before(end), "the first pass must fail")
			time.Sleep(time.Second)
		}

		o.SetFaults(nil, nil)
		time.Sleep(time.Minute)
		require.NotEqual(t, o.Keys(1, "chunk:"), o.Keys(3, "chunk:"), "the pass is still running")
		require.Empty(t, catchup.Obstacle(t.Context(), o.records))
	})
}

func TestQuarantinesStayAndBallotsAreNotCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t)
		o.SetDown(3, true)
		_, err := o.records.Decide(t.Context(), "ballot:tag", []byte("v1"))
		require.NoError(t, err)
		blob, err := o.records.Read(t.Context(), o.Keys(1, "blob:")[0])
		require.NoError(t, err)
		_, err = o.records.Groups().SetState(t.Context(), blob, format.StateQuarantined)
		require.NoError(t, err)
		blobs := o.Snapshot(1, "blob:")
		o.SetDown(3, false)
		defer catchup.Start(o.records, catchup.Options{Rate: 1 << 30, Reconnects: o.connects.Load})()
		time.Sleep(time.Minute)
		require.Equal(t, blobs, o.Snapshot(3, "blob:"))
		require.Empty(t, o.Keys(3, "ballot:"))
	})
}
