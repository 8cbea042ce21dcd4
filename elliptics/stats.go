package elliptics

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

// RequestStats counts the session requests to one node since the client learned of the node. Pings
// and reads of the route list are not counted.
type RequestStats struct {
	Requests   uint64        // requests that have completed, with or without a reply
	Unanswered uint64        // requests that ended in a timeout, a lost connection, or an oversized reply
	Refused    uint64        // requests answered with an error other than ErrNotFound, ErrConflict, or ErrTooBig
	InFlight   int64         // requests that have not completed yet
	Total      time.Duration // sum of the latencies of answered requests
	// Buckets is a histogram of the latencies of answered requests. LatencyBuckets returns the
	// upper bound of each bucket but the last, which counts all longer latencies.
	Buckets []uint64
}

// latencyBuckets are the upper bounds of the latency histogram. They range from the duration of a
// read from memory to the default timeout.
var latencyBuckets = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond, 10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond, time.Second, 2500 * time.Millisecond, 5 * time.Second,
}

// LatencyBuckets returns the upper bounds of RequestStats.Buckets, in ascending order.
func LatencyBuckets() []time.Duration { return slices.Clone(latencyBuckets[:]) }

// requestStats holds the live counters behind RequestStats. They are atomic rather than guarded by
// a lock, because every request updates them.
type requestStats struct {
	requests, unanswered, refused, nanos atomic.Uint64
	inFlight                             atomic.Int64
	buckets                              [len(latencyBuckets) + 1]atomic.Uint64
}

func (s *requestStats) begin(requests int) time.Time {
	s.inFlight.Add(int64(requests))
	return time.Now()
}

// end records the result of a request. A request that its caller canceled does not count as
// unanswered.
func (s *requestStats) end(ctx context.Context, began time.Time, answer *call, err error) {
	s.inFlight.Add(-1)
	s.requests.Add(1)
	if err != nil {
		if !errors.Is(ctx.Err(), context.Canceled) {
			s.unanswered.Add(1)
		}
		return
	}
	if !isRoutine(answer.last().header.Status) {
		s.refused.Add(1)
	}
	took := time.Since(began)
	s.nanos.Add(uint64(took))
	at := 0
	for at < len(latencyBuckets) && took > latencyBuckets[at] {
		at++
	}
	s.buckets[at].Add(1)
}

func (s *requestStats) snapshot() RequestStats {
	r := RequestStats{
		Requests: s.requests.Load(), Unanswered: s.unanswered.Load(), Refused: s.refused.Load(),
		InFlight: s.inFlight.Load(), Total: time.Duration(s.nanos.Load()), Buckets: make([]uint64, len(s.buckets)),
	}
	for i := range s.buckets {
		r.Buckets[i] = s.buckets[i].Load()
	}
	return r
}
