package replicated

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Chunk is a part of a blob. It is written once and never changes.
type Chunk struct {
	Attributes
	Data []byte
}

// Attributes are the metadata of a chunk.
type Attributes struct {
	Timestamp format.Timestamp
	Flags     uint64
}

// Peers calls the stores of the other members. Transport implements it.
type Peers interface {
	consensus.Network
	// SendChunk calls KV.StoreChunk on another member, with size bytes from data.
	SendChunk(ctx context.Context, to uint64, id wire.ID, a Attributes, data io.Reader, size int64) error
	// FetchChunk calls KV.LocalChunk on another member. If that call fails with wire.ErrNotFound or
	// wire.ErrChecksum, FetchChunk returns the same error.
	FetchChunk(ctx context.Context, from uint64, id wire.ID) (Chunk, error)
	// Record calls KV.Record on another member. If that call fails with wire.ErrChecksum, Record
	// returns the same error.
	Record(ctx context.Context, from uint64, id wire.ID) (r consensus.Record, index uint64, err error)
	// List calls KV.List on another member.
	List(ctx context.Context, from uint64, first wire.ID) (ids []wire.ID, complete bool, err error)
	// Missed tells another member that it has missed chunks, by calling KV.Backfill on that member.
	Missed(ctx context.Context, to uint64) error
}

const (
	// chunkTimeout is the time limit for a chunk transfer that no client is waiting for.
	chunkTimeout = time.Minute
	// maxSending is the maximum number of chunks in flight to one member. A chunk has up to 4 MiB.
	maxSending = 16
	listLength = 4096
	coldSize   = 1 << 20 // received chunks of at least this many bytes are dropped from the page cache
)

// chunkState tracks chunk transfers, and the store's background goroutines.
type chunkState struct {
	all       sync.WaitGroup // tracks the background goroutines
	backfill  backfill
	receiving *semaphore.Weighted // limits the incoming chunks in memory; see Admit

	mu      sync.Mutex
	closed  bool
	sending map[uint64]*semaphore.Weighted
	missed  map[uint64]*missedChunks
}

func (c *chunkState) init() {
	c.sending, c.missed = map[uint64]*semaphore.Weighted{}, map[uint64]*missedChunks{}
	c.receiving = semaphore.NewWeighted(memory.Scale(maxReceiving))
	c.backfill.init()
}

// start runs f in a new goroutine, which chunkState.close will wait for. If chunkState.close has
// already been called, start returns false without running f.
func (c *chunkState) start(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.all.Go(f)
	}
	return !c.closed
}

// close waits for the goroutines that chunkState.start has started, and prevents new ones.
func (c *chunkState) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.all.Wait()
}

func (c *chunkState) slots(member uint64) *semaphore.Weighted {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sending[member] == nil {
		c.sending[member] = semaphore.NewWeighted(maxSending)
	}
	return c.sending[member]
}

// StoreChunk stores a chunk from another member, and returns when it is durable. It drops large
// chunks from the page cache, so that pushes to other members do not displace the cached data that
// this member's clients pull.
func (s *KV) StoreChunk(ctx context.Context, id wire.ID, c Chunk) error {
	return s.putChunk(ctx, id, c.Attributes, [][]byte{c.Data}, len(c.Data) >= coldSize, func() {})
}

// putChunk stores a chunk locally, and returns when the chunk is durable. If cold is true, the
// chunk is dropped from the page cache. putChunk calls written() between the write and the wait for
// the sync, to signal that it no longer needs data.
func (s *KV) putChunk(ctx context.Context, id wire.ID, a Attributes, data [][]byte, cold bool, written func()) error {
	old, err := s.records.Get(ctx, id, false)
	if err != nil {
		return err
	}
	if !old.Exists && old.Index > 0 { // the chunk was removed in the meantime
		return nil
	}
	wait, err := s.appendChunk(ctx, id, a, data, cold)
	written()
	if err == nil {
		err = wait(ctx)
	}
	s.own.Wrote(ctx, s.group, data, err)
	return err
}

// appendChunk adds a chunk to the storage engine's log. It fails with wire.ErrNoSpace if the chunk
// would fit only into the reserved disk space.
func (s *KV) appendChunk(ctx context.Context, id wire.ID, a Attributes, data [][]byte, cold bool) (wait func(context.Context) error, err error) {
	c := engine.Change{
		Data: data, Timestamp: kv.WireTime(a.Timestamp), UserFlags: a.Flags, Flags: checksummed, Cold: cold, UseReserve: true, Reclaim: true,
	}
	for _, d := range data {
		c.Size += uint64(len(d))
	}
	if !s.records.HasRoom(int(c.Size)) {
		return nil, wire.ErrNoSpace
	}
	return s.records.Put(ctx, id, c, false)
}

// LocalChunk returns this member's copy of a chunk. It fails with wire.ErrNotFound if the copy is
// missing, and with wire.ErrChecksum if the copy is damaged.
func (s *KV) LocalChunk(ctx context.Context, id wire.ID) (Chunk, error) {
	r, err := s.records.Get(ctx, id, true)
	if err == nil && (!r.Exists || format.RecordKindOf(r.UserFlags) != format.RecordChunk) {
		err = wire.ErrNotFound
	}
	return Chunk{Attributes{kv.TimestampOf(r.Timestamp), r.UserFlags}, r.Data}, err
}

// others returns the IDs of the other voters and learners.
func (s *KV) others() []uint64 {
	status := s.Member().Status()
	return slices.DeleteFunc(slices.Concat(status.Voters, status.Learners), func(m uint64) bool { return m == s.id() })
}

// missedChunks tracks how many chunks this member has failed to send to one other member.
type missedChunks struct {
	count     uint64 // number of chunks that the other member has missed
	notified  uint64 // the value of missedChunks.count when the other member was last notified
	notifying bool   // whether notifyMissed is running
}

// miss records that a member has missed a chunk. That member is notified as soon as it is
// reachable, and then starts a backfill.
func (s *KV) miss(member uint64) {
	if member == s.id() {
		s.Backfill()
		return
	}
	s.chunks.mu.Lock()
	l := s.chunks.missed[member]
	if l == nil {
		l = &missedChunks{}
		s.chunks.missed[member] = l
	}
	l.count++
	notifying := l.notifying
	l.notifying = true
	s.chunks.mu.Unlock()
	if !notifying {
		s.chunks.start(func() { s.notifyMissed(member, l) })
	}
}

// notifyMissed tells another member that it has missed chunks. It retries until a notification
// succeeds, and sends another notification if the member has missed more chunks in the meantime.
func (s *KV) notifyMissed(member uint64, l *missedChunks) {
	for wait := 100 * time.Millisecond; ; wait = min(2*wait, maxBackfillRetry) {
		_ = sleep.For(s.ctx, wait)
		s.chunks.mu.Lock()
		count := l.count
		s.chunks.mu.Unlock()
		ctx, cancel := context.WithTimeout(s.ctx, chunkTimeout)
		err := s.peers.Missed(ctx, member)
		cancel()
		s.chunks.mu.Lock()
		if err == nil {
			l.notified = count
		}
		done := l.notified == l.count || s.ctx.Err() != nil || !slices.Contains(s.others(), member)
		l.notifying = !done
		s.chunks.mu.Unlock()
		if done {
			return
		}
	}
}

// Missed returns the members that have missed a chunk and have not been notified yet.
func (s *KV) Missed() (members []uint64) {
	others := s.others()
	s.chunks.mu.Lock()
	defer s.chunks.mu.Unlock()
	for m, l := range s.chunks.missed {
		if l.notified < l.count && slices.Contains(others, m) {
			members = append(members, m)
		}
	}
	return members
}
