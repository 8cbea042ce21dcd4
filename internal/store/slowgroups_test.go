package store

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const (
	nearTrip = time.Millisecond
	// frozenTrip is the time after which a request to a frozen group fails.
	frozenTrip = time.Minute
)

// sites is a store whose groups answer after different round trips.
type sites struct {
	*kvtest.Mem
	records *Records
	layers  [][]byte

	mu       sync.Mutex
	trips    []time.Duration // indexed by the group's ID, which begins at 0
	jitter   time.Duration   // the most that is added at random to a round trip
	random   *rand.Rand
	local    []uint32 // the groups on this machine
	served   []int    // the number of layers that each group has sent
	inFlight int
	peak     int // the maximum of inFlight
}

// newSites stores small layers in groups with the given round trips.
func newSites(t *testing.T, layers int, trips ...time.Duration) *sites {
	s := &sites{Mem: kvtest.NewMem([]uint32{0, 1, 2, 3, 4}[:len(trips)]...), random: rand.New(rand.NewPCG(1, 2))}
	s.setTrips(trips...)
	s.records = newTestStore(t, s, Options{})
	for i := range layers {
		s.layers = append(s.layers, kvtest.Random(70<<10, uint64(i)))
		require.NotEmpty(t, write(t, s.records, fmt.Sprint("layer", i), s.layers[i]).Content.Extents)
	}
	return s
}

func (s *sites) setTrips(trips ...time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trips = trips
	s.served = make([]int, len(trips))
}

func (s *sites) roundTrip(ctx context.Context, group uint32) error {
	s.mu.Lock()
	trip := s.trips[group] + time.Duration(s.random.Int64N(int64(s.jitter)+1))
	s.mu.Unlock()
	if err := sleep.For(ctx, trip); err != nil {
		return err
	}
	if trip >= frozenTrip {
		return wire.ErrTimeout
	}
	return nil
}

func (s *sites) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	s.mu.Lock()
	s.inFlight++
	s.peak = max(s.peak, s.inFlight)
	s.mu.Unlock()
	err := s.roundTrip(ctx, group)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight--
	if err != nil {
		return kv.Value{}, err
	}
	if format.IsChunk(key) && offset == 0 {
		s.served[group]++
	}
	return s.Mem.Read(ctx, group, key, offset, size)
}

func (s *sites) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if err := s.roundTrip(ctx, group); err != nil {
		return err
	}
	return s.Mem.Write(ctx, group, key, w)
}

func (s *sites) OpenLocal(ctx context.Context, group uint32, key string, _ int) (io.ReaderAt, error) {
	if !slices.Contains(s.local, group) {
		return nil, kv.ErrNotLocal
	}
	return nearValue{&nearby{Mem: s.Mem}, group, key}, s.roundTrip(ctx, group)
}

func (s *sites) record(t *testing.T, layer int) *format.Record {
	rec, err := s.records.Read(t.Context(), fmt.Sprint("layer", layer))
	assert.NoError(t, err)
	return rec
}

func (s *sites) download(t *testing.T, layer int, rec *format.Record) {
	r := s.records.Reader(t.Context(), rec, 0, -1)
	defer r.Close()
	got, err := io.ReadAll(r)
	assert.NoError(t, err)
	assert.True(t, bytes.Equal(s.layers[layer], got))
}

// pullAll pulls one layer after another. It returns the time that this took, and the number of
// layers that each group has sent.
func (s *sites) pullAll(t *testing.T) (time.Duration, []int) {
	s.setTrips(s.trips...)
	begun := time.Now()
	for i := range s.layers {
		s.download(t, i, s.record(t, i))
	}
	return time.Since(begun), s.served
}

// evenShares returns the number of layers that each group sends if none is read last.
func (s *sites) evenShares(t *testing.T) []int {
	trips := s.trips
	defer s.setTrips(trips...)
	s.setTrips(make([]time.Duration, len(trips))...)
	_, shares := s.pullAll(t)
	require.NotContains(t, shares, 0)
	return shares
}

// burst changes the round trips, downloads all layers at once, and returns the longest wait.
func (s *sites) burst(t *testing.T, trips ...time.Duration) time.Duration {
	var records []*format.Record
	for i := range s.layers {
		records = append(records, s.record(t, i))
	}
	s.setTrips(trips...)
	begun := time.Now()
	var pulls sync.WaitGroup
	for i, rec := range records {
		pulls.Go(func() { s.download(t, i, rec) })
	}
	pulls.Wait()
	return time.Since(begun)
}

func TestFrozenGroupsStallNoBurst(t *testing.T) {
	const busy = 60 * time.Millisecond
	for _, trips := range [][]time.Duration{
		{busy, busy, frozenTrip},
		{busy, frozenTrip, frozenTrip, busy, busy}, // Some reads need a second hedge.
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSites(t, 150, slices.Repeat([]time.Duration{busy}, len(trips))...)
			require.Less(t, s.burst(t, trips...), 2*time.Second)
		})
	}
}

// Hedges cannot help if all groups are slow, so few are sent.
func TestSlowGroupsGetFewHedges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow, maxHedges = 5 * time.Second, 16
		s := newSites(t, 100, nearTrip, nearTrip, nearTrip)
		require.Equal(t, 2*slow, s.burst(t, slow, slow, slow), "a layer takes two reads")
		require.InDelta(t, len(s.layers)+2*maxHedges, s.peak, maxHedges)
	})
}

func TestFrozenLocalNodeCostsOneHedge(t *testing.T) {
	for _, local := range [][]uint32{{2}, {0, 1, 2}} {
		synctest.Test(t, func(t *testing.T) {
			s := newSites(t, 40, nearTrip, nearTrip, nearTrip)
			s.local = local
			var records []*format.Record
			for i := range s.layers {
				records = append(records, s.record(t, i))
			}
			s.setTrips(nearTrip, nearTrip, frozenTrip)
			begun := time.Now()
			for i, rec := range records {
				s.download(t, i, rec)
			}
			require.Less(t, time.Since(begun), 400*time.Millisecond)

			s.setTrips(nearTrip, nearTrip, nearTrip)
			time.Sleep(11 * time.Second)
			_, shares := s.pullAll(t)
			require.Equal(t, []int{0, 0, 0}, shares, "the files are read directly again")
		})
	}
}

func TestOnlyGroupIsAwaitedForALookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSites(t, 1, 2*time.Second)
		s.local = []uint32{0}
		_, shares := s.pullAll(t)
		require.Equal(t, []int{0}, shares)
	})
}

func TestDistantGroupIsReadLastUntilItRecovers(t *testing.T) {
	longtest.Skip(t)
	const ms = time.Millisecond
	for _, trips := range [][]time.Duration{
		{nearTrip, nearTrip, 8 * ms},
		{nearTrip, nearTrip, 40 * ms},
		{8 * ms, 8 * ms, 50 * ms},
		{30 * ms, 30 * ms, 70 * ms},
		{nearTrip, 40 * ms},
		{nearTrip, 40 * ms, 40 * ms},
	} {
		t.Run(fmt.Sprint(trips), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				last := len(trips) - 1
				s := newSites(t, 60, trips...)
				even := s.evenShares(t)
				s.pullAll(t)
				for range 3 {
					time.Sleep(time.Minute)
					_, shares := s.pullAll(t)
					require.LessOrEqual(t, shares[last], len(s.layers)/10)
				}

				s.setTrips(slices.Repeat(trips[:1], len(trips))...)
				time.Sleep(11 * time.Second)
				_, shares := s.pullAll(t)
				require.Equal(t, even, shares)
			})
		})
	}
}

// Reads query a lagging group together with all others, and never wait for its answer.
func TestDistantGroupIsReadLastAfterALateWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSites(t, 60, nearTrip, nearTrip, nearTrip)
		even := s.evenShares(t)
		s.setTrips(nearTrip, nearTrip, time.Second)
		write(t, s.records, "late", []byte("late"))
		s.setTrips(nearTrip, nearTrip, 25*time.Millisecond)
		time.Sleep(time.Minute)
		s.pullAll(t)
		_, shares := s.pullAll(t)
		require.Zero(t, shares[2])

		s.setTrips(nearTrip, nearTrip, nearTrip)
		s.jitter = nearTrip
		s.pullAll(t)
		time.Sleep(11 * time.Second)
		_, shares = s.pullAll(t)
		require.Equal(t, even, shares)
	})
}

func TestDistantGroupBarelySlowsPulls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSites(t, 60, nearTrip, nearTrip, nearTrip)
		near, _ := s.pullAll(t)
		s.setTrips(nearTrip, nearTrip, 40*time.Millisecond)
		s.pullAll(t)
		distant, _ := s.pullAll(t)
		require.LessOrEqual(t, distant, near*12/10)
	})
}

func TestGroupsAtTheSameDistanceShareEvenly(t *testing.T) {
	for _, trip := range []time.Duration{nearTrip, 20 * time.Millisecond, 100 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newSites(t, 60, trip, trip+time.Millisecond, trip)
			even := s.evenShares(t)
			s.jitter = 5 * time.Millisecond
			s.pullAll(t) // The hedging delay adapts to the distance.
			time.Sleep(11 * time.Second)
			_, shares := s.pullAll(t)
			require.Equal(t, even, shares, "%v", trip)
		})
	}
}

// On a busy machine, a near group sometimes trails several times in a row.
func TestBrieflyLateGroupSoonGetsItsShareBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSites(t, 60, nearTrip, 8*time.Millisecond)
		even := s.evenShares(t)
		for i := range 8 {
			s.record(t, i)
		}
		s.setTrips(nearTrip, nearTrip)
		_, shares := s.pullAll(t)
		require.Zero(t, shares[1])
		time.Sleep(time.Second)
		_, shares = s.pullAll(t)
		require.Equal(t, even, shares)
	})
}

// One pause delays many reads, but does not show that a group is consistently late.
func TestPausedGroupKeepsItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSites(t, 60, nearTrip, nearTrip, 30*time.Millisecond)
		even := s.evenShares(t)
		var reads sync.WaitGroup
		for i := range s.layers {
			reads.Go(func() { s.record(t, i) })
		}
		reads.Wait()
		s.setTrips(nearTrip, nearTrip, nearTrip)
		_, shares := s.pullAll(t)
		require.Equal(t, even, shares)
	})
}
