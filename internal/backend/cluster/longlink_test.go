package cluster

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The tests in this file count the round trips that operations wait for. The clock is simulated,
// and advances only while data is on its way or a timer is due, so the counts do not depend on the
// speed of the machine.

const longRoundTrip = 40 * time.Millisecond

// lengthenLinks sets the round-trip time of all links between the machines to longRoundTrip.
func (s *site) lengthenLinks() {
	s.net.change(func() {
		for _, from := range hosts(s.names) {
			for _, to := range hosts(s.names) {
				s.net.delay[link{from, to}] = longRoundTrip / 2
			}
		}
	})
}

func roundTrips(f func()) float64 {
	began := time.Now()
	f()
	return float64(time.Since(began)) / float64(longRoundTrip)
}

// A read waits for one round trip between members, and a chunk for two. A log entry takes one on
// the leader, and two on a follower. A mount takes one entry, and a push or deletion of a manifest
// takes two. A push sends four chunks at a time.
func TestRoundTripsOfRequests(t *testing.T) {
	simulate(t, 3, func(t *testing.T, s *site) {
		s.lengthenLinks()
		s.form(s.names...)
		image := 0
		for _, name := range s.names {
			store := s.at(name).Store()
			write, read, chunk := math.Inf(1), math.Inf(1), math.Inf(1)
			// Measure several times, because a single attempt may wait for a new connection or for
			// a read barrier that a background task has started.
			for range 5 {
				image++
				chunk = min(chunk, roundTrips(func() { require.NoError(t, writeChunk(t.Context(), store, image)) }))
				write = min(write, roundTrips(func() { require.NoError(t, writeRecord(t.Context(), store, image)) }))
				read = min(read, roundTrips(func() { require.NoError(t, readImage(t.Context(), store, image)) }))
			}
			t.Logf("%s: write %.1f, read %.1f, chunk %.1f", name, write, read, chunk)
			require.LessOrEqual(t, write, 2.0, "a follower's record goes to the leader, and then into the log")
			require.LessOrEqual(t, read, 1.0, "a read waits for the read barrier")
			require.LessOrEqual(t, chunk, 2.0, "a chunk is sent, and then a read barrier confirms the voters")
		}
	})
}

// A backfill takes one round trip for every 16 chunks, and a snapshot takes one for every 4,096
// records or 4 MiB.
func TestRoundTripsOfCatchingUp(t *testing.T) {
	longtest.Skip(t)
	for _, c := range []struct {
		what  string
		count int
		write func(context.Context, *Cluster, int) error
		done  func(*Cluster, uint64) bool
		limit float64 // maximum number of round trips, including the round trips for joining the cluster
	}{
		{
			"records", 5000, func(ctx context.Context, c *Cluster, i int) error { return writeRecord(ctx, c.Store(), i) },
			func(c *Cluster, index uint64) bool { return c.Store().Member().Status().Applied >= index }, 30,
		},
		{
			"chunks", 400, func(ctx context.Context, c *Cluster, i int) error { return writeChunk(ctx, c.Store(), i) },
			func(c *Cluster, _ uint64) bool { return c.Store().InSync() }, 90,
		},
	} {
		t.Run(c.what, func(t *testing.T) {
			simulate(t, 2, func(t *testing.T, s *site) {
				s.form(s.names[0])
				first := s.at(s.names[0])
				var writes errgroup.Group
				writes.SetLimit(64)
				for i := range c.count {
					writes.Go(func() error { return c.write(t.Context(), first, i) })
				}
				require.NoError(t, writes.Wait())
				index := first.Store().Member().Status().Applied
				s.lengthenLinks()
				took := roundTrips(func() {
					s.restart(s.names[1], s.names...)
					for !c.done(s.at(s.names[1]), index) {
						time.Sleep(longRoundTrip)
					}
				})
				t.Logf("%d %s in %.0f round trips", c.count, c.what, took)
				require.Less(t, took, c.limit)
			})
		})
	}
}
