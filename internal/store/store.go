package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Options tune a Store; the zero value of each field means its default.
type Options struct {
	// ChunkSize is the length of a chunk in bytes; default 4 MiB, at most 16.
	// It is recorded with each file, so it can change at any time.
	ChunkSize int
	// ChunksInFlight bounds the chunks that one writer sends concurrently, in
	// addition to the one that it fills; default 4. Fewer leave the disk idle
	// between two syncs.
	ChunksInFlight int
	// TrashGrace is how long content is kept after no record needs it any more,
	// for readers that are in the middle of it; default 1 hour. No upload step
	// may take longer.
	TrashGrace time.Duration
	// Timeout bounds a whole operation that no longer depends on its caller's
	// context; default 1 minute.
	Timeout time.Duration
	// AllGroups makes every operation need all groups instead of a majority:
	// for tools that must not miss what an absent group may know.
	AllGroups bool
	// ReadOrder says which group is asked first for a chunk; default: the
	// chunk's number chooses.
	ReadOrder replica.ReadOrder
	// ListMemory bounds what lists take in memory, in bytes; default 64 MiB. A
	// single list above the limit is remembered nevertheless while it is used.
	ListMemory int64
	// WriteMemory bounds the bytes that all ContentWriters together hold and
	// have not stored yet; default 128 MiB. A writer that needs more waits.
	WriteMemory int64
	// ReadMemory bounds what is read ahead of the clients of all readers, in
	// bytes; default 128 MiB. In addition each reader may have one block of 64
	// KiB.
	ReadMemory int64
	// Logger gets what an operator should know; default: nothing is logged.
	Logger *slog.Logger
	// Now is the wall clock; default time.Now.
	Now func() time.Time
	// Clock makes the timestamps; default: one on Now. Set it in tests whose
	// runs must be repeatable.
	Clock *format.Clock
}

func (o *Options) fill() error {
	if o.ChunkSize == 0 {
		o.ChunkSize = 4 << 20
	}
	if o.ChunkSize < format.InlineLimit || o.ChunkSize > format.MaxChunkSize {
		return fmt.Errorf("chunk size of %d bytes: %d to %d expected", o.ChunkSize, format.InlineLimit, format.MaxChunkSize)
	}
	if o.ChunksInFlight == 0 {
		o.ChunksInFlight = 4
	}
	if o.ListMemory == 0 {
		o.ListMemory = 64 << 20
	}
	if o.WriteMemory == 0 {
		o.WriteMemory = 128 << 20
	}
	if o.ReadMemory == 0 {
		o.ReadMemory = 128 << 20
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
	if o.Now == nil {
		o.Now = time.Now
	}
	return nil
}

// Store keeps records, lists (which are logs of names), content and trash in
// groups of replicas. A write is in a majority of the groups when it returns, a
// read returns the newest version that a majority can have acknowledged, and
// damage is healed or an error. Its users choose the order of writes that keeps
// records consistent with each other: see package images.
//
// A Store is safe for concurrent use, and any number of them, in any number of
// processes, may use the same groups. A process needs one: its users share the
// clock, the memory for streams and the knowledge of slow groups.
type Store struct {
	opt     Options
	groups  *replica.Groups
	clock   *format.Clock // that of groups
	tidying atomic.Int32  // logs that are being tidied
	lists   *Journals[*List]
	reads   *budget     // Options.ReadMemory
	writes  *budget     // Options.WriteMemory
	local   atomic.Bool // a node in this process takes chunks from memory
}

// New returns a store on the groups of a replica.Store. It sends nothing.
func New(groups replica.Store, opt Options) (*Store, error) {
	if err := opt.fill(); err != nil {
		return nil, err
	}
	gs, err := replica.New(groups, replica.Options{
		Timeout: opt.Timeout, AllGroups: opt.AllGroups, ReadOrder: opt.ReadOrder,
		Logger: opt.Logger, Now: opt.Now, Clock: opt.Clock,
	})
	if err != nil {
		return nil, err
	}
	s := &Store{
		opt: opt, groups: gs, clock: gs.Clock,
		reads:  newBudget(opt.ReadMemory),
		writes: newBudget(opt.WriteMemory),
	}
	s.lists = NewJournals(s, format.FlagsList, NewList)
	return s, nil
}

// Close waits for background work. Writers that are still open keep what they
// have written, but it is not acknowledged.
func (s *Store) Close() error {
	s.groups.Life.Close()
	return nil
}

// Groups returns the groups, for packages that keep logs of their own on the
// store.
func (s *Store) Groups() *replica.Groups { return s.groups }

// Options returns the options of the store, with their defaults.
func (s *Store) Options() Options { return s.opt }

// Check asks a majority of the groups.
func (s *Store) Check(ctx context.Context) error {
	_, err := replica.Ask(ctx, s.groups, func(ctx context.Context, g uint32) (struct{}, error) {
		v, err := s.groups.Store.Read(ctx, g, format.ProbeKey, 0, 1)
		if replica.IsNotFound(err) {
			return struct{}{}, nil
		}
		v.Release()
		return struct{}{}, err
	}, func([]replica.Answer[struct{}]) bool { return true })
	return err
}

// Detach gives a write a deadline of its own, Options.Timeout: a client that
// hangs up must not leave it half done.
func (s *Store) Detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), s.opt.Timeout)
}

// maxAttempts bounds how often a write starts over because another one was faster.
// With longer and longer pauses, some dozens of writers of one record take turns.
const maxAttempts = 30

// Retry runs a write with one timestamp, and again with a newer one as long as
// it fails with replica.ErrStale because another writer was faster. op and name
// are for the error.
func (s *Store) Retry(ctx context.Context, op, name string, f func(ts format.Timestamp) error) error {
	for attempt := range maxAttempts {
		if s.groups.Life.Closed() {
			return pathError(op, name, errClosed)
		}
		ts := s.clock.Next()
		err := f(ts)
		if err == nil {
			return nil
		}
		if !errors.Is(err, replica.ErrStale) {
			return pathError(op, name, err)
		}
		if err := sleep.For(ctx, ts.Spread(time.Millisecond<<min(attempt, 8))); err != nil {
			return pathError(op, name, err)
		}
	}
	return pathError(op, name, replica.ErrConcurrent)
}
