package pullcounts

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func start(t *testing.T, groups kv.Store, opt db.Options) (c *Counter, stop func()) {
	c = New(imagestest.NewStore(t, groups, opt))
	stop = c.Start()
	t.Cleanup(stop)
	return c, stop
}

func today(t *testing.T, c *Counter) int {
	days, err := c.Read(t.Context(), "app")
	require.NoError(t, err)
	return days[Days-1].Pulls
}

// As in a rollout, all registries are pulled from at once, so their writes collide.
func TestCountsOfAllRegistriesAddUp(t *testing.T) {
	for _, ids := range [][]uint32{{1}, {1, 2, 3}} {
		synctest.Test(t, func(t *testing.T) {
			groups := kvtest.NewMem(ids...)
			groups.SetFaults(nil, func() time.Duration { return time.Millisecond })
			var counters [3]*Counter
			for i := range counters {
				counters[i], _ = start(t, groups, db.Options{})
			}
			random := rand.New(rand.NewPCG(1, 2))
			want := counts{}
			for range 2 * Days {
				for range random.IntN(6) {
					counters[random.IntN(len(counters))].Add("app")
					want[dateOf(time.Now())]++
				}
				time.Sleep(19 * time.Hour)
			}
			days, err := counters[0].Read(t.Context(), "app")
			require.NoError(t, err)
			require.Equal(t, dateOf(time.Now()), days[Days-1].Date)
			for _, day := range days {
				require.Equal(t, want[day.Date], day.Pulls, day.Date)
			}
			rec, err := counters[0].records.Read(t.Context(), db.PullCountsKey("app"))
			require.NoError(t, err)
			require.Len(t, decode(rec), Days)
		})
	}
}

func TestPullsShareAWriteAndIdlenessNeedsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		c, _ := start(t, groups, db.Options{})
		var operations atomic.Int32
		groups.SetFaults(func(uint32, string, string) (before, after error) {
			operations.Add(1)
			return nil, nil
		}, nil)
		for range 1000 {
			c.Add("app")
		}
		synctest.Wait()
		require.Zero(t, operations.Load())
		time.Sleep(23 * time.Hour)
		require.EqualValues(t, 2, operations.Load(), "one read and one write")
		require.Equal(t, 1000, today(t, c))
	})
}

func TestCountsSurviveARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		c, stop := start(t, groups, db.Options{})
		c.Add("app")
		c.Add("other")
		require.Equal(t, 1, today(t, c))
		stop()
		readOnly, _ := start(t, groups, db.Options{ReadOnly: true})
		readOnly.Add("app")
		require.Equal(t, 1, today(t, readOnly))
	})
}

func TestCountingResumesAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		c, _ := start(t, groups, db.Options{})
		for _, down := range []bool{false, true, false} {
			groups.SetDown(1, down)
			c.Add("app")
			time.Sleep(time.Hour)
		}
		require.Equal(t, 2, today(t, c))
	})
}
