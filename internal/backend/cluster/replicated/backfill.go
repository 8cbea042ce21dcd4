package replicated

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

const (
	// backfillInterval is the time between two routine comparisons of this member's chunks with the
	// chunks of the other members. A routine comparison runs even if nothing suggests that this
	// member has missed a chunk.
	backfillInterval = 6 * timescale.Hour
	// A comparison that failed is repeated with exponential backoff between these limits.
	minBackfillRetry = 200 * time.Millisecond
	maxBackfillRetry = 5 * time.Second

	// contactTimeout is how long a member can go without hearing from a leader before it assumes
	// that it may have missed chunks.
	contactTimeout  = 3 * time.Second
	contactInterval = 500 * time.Millisecond
)

// backfill tracks this member's progress in fetching missing chunks. Events such as a restart can
// make the member miss chunks, so each such event requests a comparison of chunks. The member is in
// sync once a comparison that began after the latest request has finished.
type backfill struct {
	wake chan struct{}

	mu        sync.Mutex
	requested uint64 // number of times that a comparison has been requested
	// finished is the value that backfill.requested had when the last completed chunk comparison
	// began. If the two counters are equal, no request for a comparison is outstanding.
	finished    uint64
	last        comparisonResult
	lastContact time.Time // when this member last had contact with a leader

	// The following fields describe the running comparison.
	position atomic.Uint64 // first 8 bytes of the chunk ID that the comparison has reached; measures progress
	began    atomic.Int64  // when the comparison began, in nanoseconds since 1970
	missing  atomic.Int64  // chunks that were found on other members and are not stored here yet
	awaited  atomic.Uint64 // number of records and chunks that wait for an unreachable member (Progress.Awaited)

	fetched atomic.Uint64 // bytes fetched since the start of the process

	// checkedVersion is the Removal.Version for which KV.rescueCopies last finished. It ensures
	// that rescueCopies reads the whole disk at most once for each removal of members. Only the
	// goroutine of runBackfill uses this field.
	checkedVersion uint64
}

// comparisonResult describes a finished comparison.
type comparisonResult struct {
	index uint64 // the applied log index when the comparison began
	ended time.Time
	lost  uint64
}

func (b *backfill) init() {
	b.wake = make(chan struct{}, 1)
	b.lastContact = time.Now()
	// Request a chunk comparison at startup, because this member may have missed chunks before or
	// during the restart.
	b.request()
}

func (b *backfill) request() {
	b.mu.Lock()
	b.requested++
	b.mu.Unlock()
	loop.Wake(b.wake)
}

// reset discards the result of the last chunk comparison and requests a new comparison. It is
// called after the Raft log was erased, because the old result contains an index of that log.
func (b *backfill) reset() {
	b.mu.Lock()
	b.last = comparisonResult{}
	b.mu.Unlock()
	b.request()
}

// Progress describes how complete this member's chunks are.
type Progress struct {
	// InSync is the result of KV.InSync.
	InSync bool
	// Done is the fraction of the running chunk comparison that is finished, from 0 to 1. It is 1
	// while the member is in sync.
	Done float64
	// Left estimates the remaining time of the running chunk comparison. It is 0 if there is no
	// estimate.
	Left time.Duration
	// Missing is the number of missing chunks that the running comparison has found but has not
	// fetched yet.
	Missing uint64
	// Awaited is the number of damaged or missing records and chunks that this member is trying to
	// fetch from unreachable members. It is nonzero only during a removal of other members, which
	// waits for these attempts.
	Awaited uint64
	// Fetched is the number of bytes that were backfilled since the process started.
	Fetched uint64

	// Compared is when the last comparison finished, or the zero time if none has.
	Compared time.Time
	// ComparedIndex is the applied log index at which the last finished chunk comparison began.
	// This member has every chunk that was acknowledged before that index was committed, except for
	// the chunks counted in Lost.
	ComparedIndex uint64
	// Lost is the number of chunks that this member lacks because every copy that the comparison
	// found is damaged.
	Lost uint64
}

// Progress returns the state of the backfill.
func (s *KV) Progress() Progress {
	b := &s.chunks.backfill
	b.mu.Lock()
	last := b.last
	b.mu.Unlock()
	p := Progress{
		InSync: s.InSync(), Done: 1, Missing: uint64(b.missing.Load()), Awaited: b.awaited.Load(), Fetched: b.fetched.Load(),
		Compared: last.ended, ComparedIndex: last.index, Lost: last.lost,
	}
	if !p.InSync {
		p.Done = float64(b.position.Load()) / math.MaxUint64
		if took := time.Since(time.Unix(0, b.began.Load())); p.Done > 0.01 && p.Done < 1 {
			p.Left = time.Duration(float64(took) * (1 - p.Done) / p.Done)
		}
	}
	return p
}

// InSync reports whether this member is known to have all chunks. Two conditions must hold. First,
// a chunk comparison must have started and finished since the last event that could have made the
// member miss a chunk. Second, the member must have been in contact with a leader ever since.
func (s *KV) InSync() bool {
	b := &s.chunks.backfill
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.finished == b.requested && time.Since(b.lastContact) < contactTimeout
}

// Backfill makes this member compare its chunks with the chunks of the other members, and fetch the
// missing chunks. It returns immediately. The member is not in sync until that comparison has
// finished.
func (s *KV) Backfill() { s.chunks.backfill.request() }

// RequestBackfill calls Backfill on the given member, which may be this member itself.
func (s *KV) RequestBackfill(ctx context.Context, member uint64) error {
	if member == s.id() {
		s.Backfill()
		return nil
	}
	return s.peers.Missed(ctx, member)
}

// watchContact requests a chunk comparison when this member regains contact with a leader, for
// example after a partition or a suspension. The member may have missed chunks in the meantime. It
// cannot rely on their writers to notify it, because those members may have crashed.
func (s *KV) watchContact() {
	b := &s.chunks.backfill
	for range loop.Every(s.ctx, contactInterval) {
		if m := s.Member(); m.Err() != nil || m.Leaderless() > contactInterval {
			continue
		}
		b.mu.Lock()
		interrupted := time.Since(b.lastContact) >= contactTimeout
		b.mu.Unlock()
		if interrupted {
			b.request()
		}
		b.mu.Lock()
		b.lastContact = time.Now()
		b.mu.Unlock()
	}
}

// runBackfill runs comparisons until the store is closed.
func (s *KV) runBackfill() {
	b := &s.chunks.backfill
	routine := time.NewTicker(backfillInterval)
	defer routine.Stop()
	for first, retry := true, minBackfillRetry; ; {
		select {
		case <-b.wake:
		case <-routine.C: // the member stays in sync during a routine comparison
		case <-s.ctx.Done():
			return
		}
		b.mu.Lock()
		requested := b.requested
		b.mu.Unlock()
		result, err := s.compareChunks(s.ctx)
		s.tasks.Task("backfill").Report(s.ctx, err)
		if err != nil {
			_ = sleep.For(s.ctx, retry)
			retry = min(2*retry, maxBackfillRetry)
			loop.Wake(b.wake)
			continue
		}
		b.mu.Lock()
		moreLost := result.lost > b.last.lost
		b.finished, b.last = requested, result
		b.mu.Unlock()
		if moreLost {
			s.log.Error("some chunks are damaged on every machine that has them; run repair to find the affected images", "chunks", result.lost)
		}
		// After the first comparison since startup, ask all other members to compare their chunks
		// too. Before its restart, this member may have failed to send them chunks, and it keeps
		// track of such failures only in memory.
		if first {
			for _, m := range s.others() {
				s.miss(m)
			}
		}
		first, retry = false, minBackfillRetry
	}
}
