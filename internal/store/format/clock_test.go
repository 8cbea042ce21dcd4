package format

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Each Clock is monotonic and never behind a timestamp that it has observed, unless that timestamp
// is more than MaxAhead ahead. In addition, no process issues a timestamp within the range (see
// Stamps) that is reserved for another process's version of a record.
func TestClock(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		walls := make([]time.Time, 3)
		clocks := make([]*Clock, len(walls))
		for i := range clocks {
			walls[i] = time.Unix(1_700_000_000, 0)
			clocks[i] = NewClockOf(func() time.Time { return walls[i] }, i)
		}
		last := make([]Timestamp, len(clocks))
		all := make(map[Timestamp]bool)
		next := func(t *rapid.T, i int) Timestamp {
			ts := clocks[i].Next()
			if !last[i].IsFuture(walls[i]) {
				require.Greater(t, ts, last[i])
			}
			require.WithinRange(t, ts.Time(), walls[i], walls[i].Add(MaxAhead+time.Millisecond))
			all[ts] = true
			last[i] = ts
			return ts
		}
		t.Repeat(map[string]func(*rapid.T){
			"wall clock": func(t *rapid.T) {
				i := rapid.IntRange(0, len(walls)-1).Draw(t, "process")
				ms := rapid.IntRange(-900_000, 900_000).Draw(t, "ms")
				walls[i] = walls[i].Add(time.Duration(ms) * time.Millisecond)
			},
			"next": func(t *rapid.T) {
				i := rapid.IntRange(0, len(clocks)-1).Draw(t, "process")
				next(t, i)
			},
			"observe": func(t *rapid.T) {
				i := rapid.IntRange(0, len(clocks)-1).Draw(t, "process")
				from := rapid.IntRange(0, len(clocks)-1).Draw(t, "from")
				seen := last[from]
				if rapid.Bool().Draw(t, "the end of a version") {
					seen = seen.After()
				}
				followed := clocks[i].Observe(seen)
				ahead := seen.Time().Sub(walls[i])
				require.Equal(t, ahead <= MaxAhead, followed)
				ts := next(t, i)
				if followed {
					require.Greater(t, ts, seen)
				}
			},
			"": func(t *rapid.T) {
				for ts := range all {
					require.GreaterOrEqual(t, ts.After(), ts)
					for i := range clocks {
						// A process never issues a timestamp within the range that is reserved for
						// another process's version.
						require.False(t, ts < last[i] && last[i] <= ts.After())
					}
				}
			},
		})
	})
}

// A Clock never issues a timestamp that Timestamp.Next returns. The result of Timestamp.Next is
// also as close as possible to the previous version's timestamp, so that a concurrent push, whose
// timestamp comes from a Clock, is newer.
func TestNextVersion(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		micro := rapid.Int64Range(0, 1<<50).Draw(t, "microsecond")
		clock := NewClockOf(func() time.Time { return time.UnixMicro(micro) }, rapid.IntRange(0, Processes-1).Draw(t, "process"))
		first := clock.Next()
		require.False(t, IsRepaired(first.Time()))
		ts := first.Step(Timestamp(rapid.IntRange(0, Stamps-2).Draw(t, "step")))
		for n := range rapid.IntRange(1, 20).Draw(t, "changes") {
			next := ts.Next()
			require.Greater(t, next, ts.After())
			require.True(t, next%Tags/Stamps%2 == 1 || next%Tags/Stamps >= 2*Processes, "a clock could make it")
			require.LessOrEqual(t, next, first+Timestamp(n+1)*2*Stamps, "as directly as possible")
			ts = next
		}
	})
}

// Two registries whose wall clocks are behind observe the same timestamp, and then write the same
// tag at the same moment. Their timestamps must almost always differ.
func TestClocksDivergeAfterObserve(t *testing.T) {
	wall := func() time.Time { return time.Unix(1_700_000_000, 0) }
	ahead := Timestamp(wall().Add(time.Second).UnixNano())
	met := 0
	for range 1000 {
		a, b := NewClock(wall), NewClock(wall)
		require.True(t, a.Observe(ahead))
		require.True(t, b.Observe(ahead))
		if a.Next() == b.Next() {
			met++
		}
	}
	require.Less(t, met, 10) // the chance of a collision is one in a thousand
}

func TestSpreadStaysBelowItsLimit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ts := Timestamp(rapid.Uint64().Draw(t, "timestamp"))
		limit := time.Duration(rapid.Int64Range(1, int64(time.Hour)).Draw(t, "limit"))
		pause := ts.Spread(limit)
		require.GreaterOrEqual(t, pause, time.Duration(0))
		require.Less(t, pause, limit)
	})
}
