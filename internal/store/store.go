package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Options configure Records; the zero value of each field means its default. The default memory
// limits shrink in a small container; see memory.Scale.
type Options struct {
	// ChunkSize is the length of a chunk in bytes; default 4 MiB, at most 16 MiB. Each file records
	// its own chunk size, so this option can be changed at any time.
	ChunkSize int
	// ChunksInFlight limits the chunks that one writer sends concurrently, in addition to the chunk
	// that it is filling; default 4. Lower values leave the disk idle between syncs.
	ChunksInFlight int
	// TrashGrace is how long unreferenced content is kept so that running reads can finish; default
	// 1 hour. Each step of an upload, such as appending data or committing the result, must also
	// finish within this time.
	TrashGrace time.Duration
	// Timeout limits the duration of work that the caller cannot cancel, such as chunk writes and
	// background repairs; default 1 minute.
	Timeout time.Duration
	// AllGroups makes every operation require all groups instead of a majority. It is for tools
	// that must not miss data that only a minority of the groups has.
	AllGroups bool
	// IgnoreSyncStates treats every group as in sync. It is safe only together with AllGroups.
	IgnoreSyncStates bool
	// NoRepair disables read repair. It must be set if the underlying kv.Store discards writes,
	// because reads would otherwise rely on repairs that never take effect.
	NoRepair bool
	// NoCompaction keeps the reads of a log from starting its repair or compaction.
	NoCompaction bool
	// ReadOrder selects the group that is queried first for a chunk. By default, the chunk number
	// determines the group.
	ReadOrder quorum.ReadOrder
	// ListMemory limits the cache of lists, in bytes. The default is 64 MiB, and long lists may
	// then also use a share of memory.Spare. A single list that exceeds the limit stays cached
	// while it is in use.
	ListMemory int64
	// WriteMemory limits the total buffer memory of all ContentWriters, in bytes; default 128 MiB.
	// A writer that would exceed the limit waits for memory.
	WriteMemory int64
	// ReadMemory limits the total read-ahead of all Readers, in bytes; default 128 MiB. In addition
	// to this limit, each Reader may use one block of 64 KiB.
	ReadMemory int64
	// Logger receives messages for operators. By default, nothing is logged.
	Logger *slog.Logger
	// Tasks is told whether each background job on this store has succeeded or failed. The default
	// Runner only logs these results.
	Tasks *task.Runner
	// LastLoss returns when the only replica last lost unknown records, or zero. See PendingLoss.
	LastLoss func() time.Time
	// LastHole is like LastLoss, but counts only the losses that make no read fail. See Suspension.
	LastHole func() time.Time
	// NodeStart returns when the node through which every write passes was started, or zero if that
	// is unknown. It is nil unless the store is that of a single server. See PredatesNode.
	NodeStart func(context.Context) time.Time
	// Now is the wall clock; default time.Now.
	Now func() time.Time
	// Clock issues timestamps. The default is a clock based on Now. Set it to make tests
	// deterministic.
	Clock *format.Clock
}

func (o *Options) setDefaults() error {
	if o.ChunkSize == 0 {
		o.ChunkSize = 4 << 20
	}
	if o.ChunkSize < format.InlineLimit || o.ChunkSize > format.MaxChunkSize {
		return fmt.Errorf("chunk size of %d bytes is out of range; expected %d to %d", o.ChunkSize, format.InlineLimit, format.MaxChunkSize)
	}
	if o.ChunksInFlight == 0 {
		o.ChunksInFlight = 4
	}
	if o.ListMemory == 0 {
		o.ListMemory = memory.Scale(64 << 20)
	}
	if o.WriteMemory == 0 {
		o.WriteMemory = memory.Scale(128 << 20)
	}
	if o.ReadMemory == 0 {
		o.ReadMemory = memory.Scale(128 << 20)
	}
	if o.TrashGrace == 0 {
		o.TrashGrace = timescale.Hour
	}
	if o.Timeout == 0 {
		o.Timeout = time.Minute
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Tasks == nil {
		o.Tasks = task.NewRunner(o.Logger)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return nil
}

// Records keeps records, lists, chunks, and trash in groups of replicas. A write has reached a
// majority of the groups when it returns. A read returns a version that is at least as new as every
// acknowledged write. Corrupted data is repaired or reported as an error. There are no
// transactions, so callers order their writes to keep records consistent with each other: see
// package images.
//
// Records is safe for concurrent use, and instances in any number of processes may use the same
// groups. A process should have only one instance, so that all code in the process shares the
// clock, the memory budgets, and the tracking of slow groups.
type Records struct {
	opt         Options
	groups      *quorum.Groups
	clock       *format.Clock // the same clock that the field groups uses
	compactions atomic.Int32  // number of running or waiting background jobs that compact logs
	lists       *Journals
	reads       *budget     // the memory budget of Readers, limited by Options.ReadMemory
	writes      *budget     // the memory budget of ContentWriters, limited by Options.WriteMemory
	local       atomic.Bool // true if chunks are written to an embedded node rather than over a network
	// nearby is set once an intent has been stored in less than farLatency. Unlike the time for a
	// chunk, the fastest such write shows the distance to the storage, even under load.
	nearby  atomic.Bool
	sending atomic.Int64 // number of chunks that all ContentWriters have in flight

	repairedLoss atomic.Int64 // caches the record repairedLossKey, in nanoseconds since 1970
	acceptedHole atomic.Int64 // like repairedLoss, for Suspension

	slots *semaphore.Weighted // limits the workers that hold large records; see AsWorker

	spareMemory int64    // what the caches of lists and summaries may add to their limits, in bytes
	nearlyFull  sync.Map // the result of NearlyFullLists

	suspects suspects
}

// New returns a store on the groups of a kv.Store. It does no I/O.
func New(groups kv.Store, opt Options) (*Records, error) {
	cachesGrow := opt.ListMemory == 0
	if err := opt.setDefaults(); err != nil {
		return nil, err
	}
	var s *Records
	gs, err := quorum.New(groups, quorum.Options{
		Timeout: opt.Timeout, AllGroups: opt.AllGroups, IgnoreSyncStates: opt.IgnoreSyncStates, ReadOrder: opt.ReadOrder,
		NoRepair: opt.NoRepair, Logger: opt.Logger, Now: opt.Now, Clock: opt.Clock,
		// The chunks in a backlog hold upload buffers, and must leave some for other uploads.
		Backlog: int(min(quorum.MaxBacklog, opt.WriteMemory/2)),

		OnDamagedRecord:  func(name string) { s.Suspect(DamagedRecord, name) },
		OnDamagedValue:   func(key string) { s.SuspectID(groups.ID(key)) },
		OnDamagedReplica: func(r quorum.Replica) { s.SuspectReplica(r) },
	})
	if err != nil {
		return nil, err
	}
	s = &Records{
		opt: opt, groups: gs, clock: gs.Clock,
		reads:  newBudget(opt.ReadMemory),
		writes: newBudget(opt.WriteMemory),
		slots:  semaphore.NewWeighted(LargeSlots),

		suspects: suspects{confirming: ctxlock.New(), all: make(map[subject]suspicion)},
	}
	s.lists = NewJournals(s, format.FlagsList, NewList)
	if cachesGrow {
		s.spareMemory = memory.Spare((1 + summaryMemoryFactor) * opt.ListMemory)
	}
	s.lists.long.spare = s.spareMemory / 100 * (100 - summarySparePercent)
	return s, nil
}

// Close waits for background work to finish. It does not flush the ContentWriters that are still in
// use. The chunks that such writers have sent remain in the store, but no record references them.
func (s *Records) Close() error {
	s.groups.Tasks.Close()
	return nil
}

// Groups returns the underlying quorum.Groups, for packages that keep logs of their own in the
// store.
func (s *Records) Groups() *quorum.Groups { return s.groups }

// Options returns the options of the store, with the defaults filled in.
func (s *Records) Options() Options { return s.opt }

// Check returns an error unless a majority of the groups answers a read.
func (s *Records) Check(ctx context.Context) error {
	_, err := quorum.Ask(ctx, s.groups, func(ctx context.Context, g uint32) (struct{}, error) {
		v, err := s.groups.Store.Read(ctx, g, format.ProbeKey, 0, 1)
		if kv.IsNotFound(err) {
			return struct{}{}, nil
		}
		v.Release()
		return struct{}{}, err
	}, func([]quorum.Answer[struct{}]) bool { return true })
	return err
}

// Detach returns a context that ignores the cancellation of ctx and expires after Options.Timeout,
// so that a client that disconnects cannot leave a write half done.
func (s *Records) Detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), s.opt.Timeout)
}

// PredatesNode reports whether ts is older than the start of a single server's node. The writes
// that were sent to an earlier node can no longer arrive.
//
// It advances the clock past the start, so that a new timestamp does not predate the node even if
// the wall clock has gone back. A start that is from the future counts as unknown.
func (s *Records) PredatesNode(ctx context.Context, ts format.Timestamp) bool {
	if s.opt.NodeStart == nil {
		return false
	}
	started := s.opt.NodeStart(ctx)
	if started.IsZero() {
		return false
	}
	start := format.Timestamp(started.UnixNano())
	return s.clock.Observe(start) && ts < start
}

// maxAttempts limits the retries of a write that conflicts with other writers. With exponential
// backoff, this number is enough for a few dozen concurrent writers of one record.
const maxAttempts = 30

// Retry calls f with a new timestamp. As long as f returns kv.ErrStale because of a concurrent
// writer, Retry backs off and calls f again with another new timestamp. It gives up after
// maxAttempts calls. The arguments "operation" and "name" are used only in error messages.
func (s *Records) Retry(ctx context.Context, operation, name string, f func(ts format.Timestamp) error) error {
	for attempt := range maxAttempts {
		if s.groups.Tasks.Closed() {
			return pathError(operation, name, errClosed)
		}
		ts := s.clock.Next()
		err := f(ts)
		if err == nil {
			return nil
		}
		if !errors.Is(err, kv.ErrStale) {
			return pathError(operation, name, err)
		}
		if err := sleep.For(ctx, ts.Spread(time.Millisecond<<min(attempt, 8))); err != nil {
			return pathError(operation, name, err)
		}
	}
	return pathError(operation, name, quorum.ErrConcurrent)
}

// Tasks returns Options.Tasks, which receives the results of all background work on this store.
func (s *Records) Tasks() *task.Runner { return s.opt.Tasks }
