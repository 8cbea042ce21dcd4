package quorum

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// distantSite has two near groups, and group 3 behind a link with a limit on concurrent requests.
type distantSite struct {
	noStore
	gs        *Groups
	threads   int
	trip      time.Duration
	perMiB    time.Duration // the time to send 1 MiB to group 3
	slots     *semaphore.Weighted
	link      *semaphore.Weighted
	nearFroze atomic.Bool  // whether group 2 has stopped answering
	held      atomic.Int64 // the bytes of the unfinished writes
}

func (s *distantSite) Properties() kv.Properties { return kv.Properties{MaxRequests: s.threads} }

func (s *distantSite) open(t *testing.T) *distantSite {
	s.slots = semaphore.NewWeighted(int64(s.threads))
	s.link = semaphore.NewWeighted(1)
	var err error
	s.gs, err = New(s, Options{})
	require.NoError(t, err)
	t.Cleanup(s.gs.Tasks.Close)
	s.gs.health.late(2)
	return s
}

func (s *distantSite) request(ctx context.Context, group uint32, size int) error {
	switch {
	case group == 2 && s.nearFroze.Load():
		return sleep.For(ctx, time.Hour)
	case group != 3:
		return sleep.For(ctx, time.Millisecond)
	}
	if err := s.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.slots.Release(1)
	if err := s.link.Acquire(ctx, 1); err != nil {
		return err
	}
	time.Sleep(s.perMiB * time.Duration(size) >> 20)
	s.link.Release(1)
	return sleep.For(ctx, s.trip)
}

func (s *distantSite) write(t *testing.T, size int) {
	s.held.Add(int64(size))
	send := func(ctx context.Context, group uint32) error { return s.request(ctx, group, size) }
	assert.NoError(t, s.gs.Write(t.Context(), size, send, func() { s.held.Add(-int64(size)) }))
}

func (s *distantSite) read(t *testing.T) {
	_, err := Ask(t.Context(), s.gs, func(ctx context.Context, group uint32) (int, error) {
		return 0, s.request(ctx, group, 0)
	}, func([]Answer[int]) bool { return true })
	assert.NoError(t, err)
}

// missed waits for all writes, and returns how many of them group 3 has missed.
func (s *distantSite) missed(t *testing.T) int {
	s.gs.Tasks.Close()
	b := s.gs.health.groups[2].backlog
	require.Zero(t, b.cost)
	require.Zero(t, b.load)
	return int(s.gs.Stats().Groups[2].Missed)
}

func TestBacklogIsLimitedByBytes(t *testing.T) {
	for size, fitting := range map[int]int{100: 1024, 1 << 20: 64, 4 << 20: 16, 16 << 20: 4, 64 << 20: 1} {
		synctest.Test(t, func(t *testing.T) {
			s := (&distantSite{threads: 256, trip: 2 * time.Second}).open(t)
			begun := time.Now() // This is the simulated clock.
			for range fitting + 5 {
				s.write(t, size)
			}
			require.Equal(t, time.Duration(fitting+5)*time.Millisecond, time.Since(begun), "no write waits for group 3")
			require.Equal(t, 5, s.missed(t))
		})
	}
}

func TestBacklogTimesOutWithItsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := (&distantSite{threads: 2, trip: time.Hour}).open(t)
		for range 100 {
			s.write(t, 100)
		}
		begun := time.Now()
		require.Equal(t, 100, s.missed(t))
		require.LessOrEqual(t, time.Since(begun), s.gs.opt.Timeout+StraggleGrace)
	})
}

// Whatever the link and the sizes are, the memory is bounded, and clients do not wait.
func TestBacklogUnderRandomLoad(t *testing.T) {
	const clients, maxSize = 6, 4 << 20
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			s := (&distantSite{
				threads: []int{2, 256}[seed%2],
				trip:    []time.Duration{150 * time.Millisecond, time.Hour}[seed/2%2],
				perMiB:  time.Duration(seed/4) * 100 * time.Millisecond,
			}).open(t)
			var all sync.WaitGroup
			for client := range uint64(clients) {
				random := rand.New(rand.NewPCG(seed, client))
				all.Go(func() {
					for range 40 {
						begun := time.Now()
						s.write(t, maxSize>>random.IntN(12))
						assert.Equal(t, time.Millisecond, time.Since(begun))
						assert.LessOrEqual(t, s.held.Load(), int64(MaxBacklog+2*clients*maxSize))
					}
				})
			}
			all.Wait()
			require.NotZero(t, s.missed(t))
			require.Zero(t, s.held.Load())
		})
	}
}

// When a near group fails, requests wait for the writes in flight, but not for the backlog.
func TestBacklogYieldsToClients(t *testing.T) {
	for _, tc := range []struct {
		threads, size, writes int
		perMiB                time.Duration
	}{
		{threads: 2, size: 100, writes: 200},
		{threads: 256, size: 100, writes: 1000},
		{threads: 256, size: 256 << 10, writes: 200, perMiB: 400 * time.Millisecond},
	} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const trip, requests = 150 * time.Millisecond, 10
				s := (&distantSite{threads: tc.threads, trip: trip, perMiB: tc.perMiB}).open(t)
				for range tc.writes {
					s.write(t, tc.size)
				}
				s.nearFroze.Store(true)
				begun := time.Now()
				for range requests {
					s.read(t)
				}
				s.write(t, 0)
				inFlight := maxLaggingWrites * max(trip/time.Duration(tc.threads), tc.perMiB*time.Duration(tc.size)>>20)
				require.LessOrEqual(t, time.Since(begun), inFlight+(requests+1)*trip+StraggleGrace)
				require.Zero(t, s.missed(t), "the backlog continues afterwards")
			})
		})
	}
}
