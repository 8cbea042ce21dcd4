package replicated

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// Config says who a machine is.
type Config struct {
	// ID, Voters and LogCapacity are those of consensus.Config.
	ID, LogCapacity uint64
	Voters          []uint64
	// Founder means that the cluster began with the records of this machine. Others get them in a copy,
	// which replaces what they had.
	Founder bool
	Peers   Peers
	Logger  *slog.Logger
	// Rejoin is called when the member has stopped with consensus.ErrLostEntries. It must have the cluster accept a
	// new ID, call EraseRecords, and return that ID. Without Rejoin, the member stays stopped.
	Rejoin func(context.Context) (id uint64, err error)
	// VerifyInterval is the time between two of the 65,536 steps in which the machine checks its disk.
	// Default 40 s.
	VerifyInterval time.Duration
	// CompareInterval is the pause between two ranges of the comparison of records. The default is 5 s.
	CompareInterval time.Duration
	// Patience is how long the machine may be without a leader, or wait for its disk, before requests fail
	// immediately instead of waiting. Default 15 s, which outlasts elections and quick restarts.
	Patience time.Duration
	// OnlyMember reports whether the cluster has no other member. It must not depend on the log, which
	// may be damaged. If it is nil, other members are assumed to exist.
	OnlyMember func() bool
	// Excluded reports whether this member is leaving the cluster, or is refused by it. It then serves no
	// stale reads. It may be nil.
	Excluded func() bool
	// Reachable reports whether another member answers. It is used only for messages, and may be nil.
	Reachable func(id uint64) bool
}

// Store is a replica.Store with one group, which is the same on all machines of a cluster.
type Store struct {
	own      *local.Store // what is on this machine
	group    uint32
	memberID atomic.Uint64 // see id
	records  nodelink.Records
	config   consensus.Config
	member   atomic.Pointer[consensus.Runner]
	peers    Peers
	rejoin   func(context.Context) (uint64, error) // see Config
	patience time.Duration                         // see Config
	content  content
	log      *slog.Logger
	ready    chan struct{} // closed when there is a member
	repairs  atomic.Bool   // repairLater is at work
	refuses  atomic.Pointer[error]
	life     context.Context
	end      context.CancelFunc

	lastComparison atomic.Pointer[Comparison]

	// See Config.
	onlyMember, excluded func() bool
	reachable            func(id uint64) bool

	// What is known about the disk.
	readErrors readErrors
	probing    atomic.Pointer[time.Time]               // since when; nil if no probe runs
	replaced   struct{ records, chunks atomic.Uint64 } // because they were unreadable
}

var (
	_ replica.Scanner      = (*Store)(nil)
	_ replica.Salvager     = (*Store)(nil)
	_ replica.SelfRepairer = (*Store)(nil)
	_ replica.LocalStore   = (*Store)(nil)
	_ replica.LocalWriter  = (*Store)(nil)
)

// New returns the replica of a group in a node, which has one backend for it. From now on, nobody else changes
// or reads the group through the node before Start. It must be closed before the node.
func New(n *node.Node, group uint32, opts local.Options) (*Store, error) {
	s := &Store{own: local.New(n, group, opts), group: group, ready: make(chan struct{})}
	s.life, s.end = context.WithCancel(context.Background())
	s.content.init()
	var err error
	if s.records, err = nodelink.Replicate(n, group, requests{s}); err != nil {
		return nil, err
	}
	return s, nil
}

// Start makes the replica a member of a cluster. No other method but Close can be called before.
func (s *Store) Start(cfg Config) error {
	s.memberID.Store(cfg.ID)
	s.peers, s.log, s.rejoin = cfg.Peers, cfg.Logger, cfg.Rejoin
	s.onlyMember, s.excluded, s.reachable = cfg.OnlyMember, cfg.Excluded, cfg.Reachable
	s.patience = cmp.Or(cfg.Patience, defaultPatience)
	s.config = consensus.Config{ID: cfg.ID, Voters: cfg.Voters, LogCapacity: cfg.LogCapacity, Records: records{s.records, s.life, cfg.Founder, s.repairLater}}
	if err := s.runOrSalvage(); err != nil {
		return err
	}
	close(s.ready)
	s.content.start(s.supervise)
	s.content.start(s.runBackfill)
	s.content.start(s.watchContact)
	s.content.start(s.sweep)
	s.content.start(func() { s.compareForever(cmp.Or(cfg.CompareInterval, defaultCompareInterval)) })
	s.content.start(func() { s.verify(cmp.Or(cfg.VerifyInterval, defaultVerifyInterval)) })
	return nil
}

// run begins to take part in the elections and the log.
func (s *Store) run() error {
	r, err := consensus.Run(s.config, s.peers)
	if err == nil {
		s.member.Store(r)
	}
	return err
}

// supervise runs the member again after it has stopped, as on a full disk. It must not skip what it cannot
// apply, nor refuse it.
func (s *Store) supervise() {
	for {
		select {
		case <-s.Member().Done():
		case <-s.life.Done():
			return
		}
		for err := s.Member().Err(); err != nil && s.life.Err() == nil; err = s.runOrSalvage() {
			if errors.Is(err, consensus.ErrDiverged) {
				s.log.Error("this machine has diverged from its cluster and has stopped; it may hold pushes that the other machines lack, so save them with cluster rejoin --export", "error", err)
				s.Member().Close()
				return
			}
			if errors.Is(err, consensus.ErrLostEntries) {
				if !s.becomeNewMember() {
					return
				}
				continue
			}
			var damaged *consensus.RecordError
			if errors.As(err, &damaged) && s.noteRead(wire.ID(damaged.Key), err) && s.repairOrKeep(s.life, wire.ID(damaged.Key)) == nil {
				continue
			}
			s.log.Error("this machine takes part in nothing until its storage works again; the others go on", "error", err)
			s.Member().Close()
			sleep(s.life, runAgain)
			for s.records.Err() != nil && s.life.Err() == nil { // on a read-only disk, a restarted member would look healthy
				sleep(s.life, runAgain)
			}
		}
	}
}

// runAgain is when a member that has stopped is run again.
const runAgain = 5 * time.Second

// Close ends the replica. The node goes on, without changes of the group.
func (s *Store) Close() {
	s.end()
	s.content.close()
	if m := s.Member(); m != nil {
		m.Close()
	}
}

// Member returns what takes part in the elections and the log.
func (s *Store) Member() *consensus.Runner { return s.member.Load() }

// Trace sets the tracer for all calls. It must be called before the store is used.
func (s *Store) Trace(t replica.Tracer) { s.own.Trace(t) }

// Stats returns what a client of the group would count.
func (s *Store) Stats() elliptics.RequestStats { return s.own.Stats() }

// Full lists the group if this machine has no space for writes.
func (s *Store) Full() []uint32 { return s.own.Full() }

// ReadOnly lists the group if this machine takes no changes, as after a disk error.
func (s *Store) ReadOnly() []uint32 { return s.own.ReadOnly() }

// LastRefusal returns when a write last failed for lack of space, or the zero time.
func (s *Store) LastRefusal() time.Time { return s.own.LastRefusal() }

// RetryRefused finds out whether this machine takes writes again.
func (s *Store) RetryRefused(ctx context.Context) { s.own.RetryRefused(ctx) }

// Groups implements replica.Store.
func (s *Store) Groups() []uint32 { return []uint32{s.group} }

// ID implements replica.Scanner.
func (s *Store) ID(key string) wire.ID { return s.own.ID(key) }

func (s *Store) isOnlyVoter() bool { return slices.Equal(s.Member().Status().Voters, []uint64{s.id()}) }

func (s *Store) Read(ctx context.Context, group uint32, key string, offset, size uint64) (v replica.Value, err error) {
	if format.IsChunk(key) {
		return s.readChunk(ctx, key, offset, size)
	}
	if err = s.readBarrier(ctx, key); err != nil {
		return v, err
	}
	return s.readRepaired(ctx, s.ID(key), func() (replica.Value, error) { return s.own.Read(ctx, group, key, offset, size) })
}

// ReadLeft implements replica.Salvager.
func (s *Store) ReadLeft(ctx context.Context, group uint32, key string, offset, size uint64) (replica.Value, error) {
	if err := s.readBarrier(ctx, key); err != nil {
		return replica.Value{}, err
	}
	return s.own.ReadLeft(ctx, group, key, offset, size)
}

// ReadID implements replica.Scanner.
func (s *Store) ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (replica.Value, error) {
	if err := s.readBarrier(ctx, ""); err != nil {
		return replica.Value{}, err
	}
	return s.readRepaired(ctx, id, func() (replica.Value, error) { return s.own.ReadID(ctx, group, id, offset, size) })
}

// OpenLocal implements replica.LocalStore.
func (s *Store) OpenLocal(ctx context.Context, group uint32, key string, size int) (io.ReaderAt, error) {
	if !format.IsChunk(key) {
		return nil, replica.ErrNotLocal
	}
	return s.own.OpenLocal(ctx, group, key, size)
}

// Scan implements replica.Scanner.
func (s *Store) Scan(ctx context.Context, group uint32, first, last wire.ID, f func(replica.Found) error) error {
	if err := s.readBarrier(ctx, ""); err != nil {
		return err
	}
	return s.own.Scan(ctx, group, first, last, f)
}

// WriteLocal implements replica.LocalWriter for chunks. It returns when a majority has the chunk.
func (s *Store) WriteLocal(ctx context.Context, _ uint32, key string, w replica.Write, done func()) (wait func(context.Context) error, err error) {
	if !format.IsChunk(key) {
		return nil, replica.ErrNotLocal
	}
	return nil, s.own.Do(ctx, "write", key, func(ctx context.Context) error {
		if err := cmp.Or(s.hopeless(), refuseAfterStaleRead(ctx)); err != nil {
			done()
			return err
		}
		return s.explain(s.writeContent(ctx, s.ID(key), Attributes{w.Timestamp, w.Flags}, w.Data, done))
	})
}

func (s *Store) Write(ctx context.Context, group uint32, key string, w replica.Write) error {
	if format.IsChunk(key) {
		w.Data = [][]byte{slices.Concat(w.Data...)} // a disk that hangs may take it later
		_, err := s.WriteLocal(ctx, group, key, w, func() {})
		return err
	}
	return s.own.Do(ctx, "write", key, func(ctx context.Context) error {
		c := s.changeOf(key, &w)
		err := s.room(ctx, len(c.Data))
		if err == nil {
			err = s.change(ctx, c)
		} else {
			err = s.explain(err)
		}
		s.own.Wrote(ctx, s.group, [][]byte{c.Data}, err)
		return err
	})
}

func (s *Store) Remove(ctx context.Context, _ uint32, key string) error {
	return s.own.Do(ctx, "remove", key, func(ctx context.Context) error {
		return s.remove(ctx, s.ID(key), format.IsChunk(key))
	})
}

// remove removes a record, and remembers when, and whether it was content.
func (s *Store) remove(ctx context.Context, id wire.ID, content bool) error {
	c := consensus.Change{Key: consensus.Key(id), Remove: true, Timestamp: uint64(time.Now().UnixNano())}
	if content {
		c.Flags = format.FlagsChunk
	}
	return s.change(ctx, c)
}

// ForgetID implements replica.Scanner.
func (s *Store) ForgetID(ctx context.Context, _ uint32, id wire.ID, ts format.Timestamp) error {
	return s.own.Do(ctx, "forget", "", func(ctx context.Context) error {
		return s.change(ctx, consensus.Change{Key: consensus.Key(id), Timestamp: uint64(ts), Flags: format.FlagsMoved, IfNotNewer: true})
	})
}

// Refuse makes this machine take no changes from its clients, and why; nil ends that.
func (s *Store) Refuse(why error) { s.refuses.Store(&why) }

// room returns an error if the disk is full, unless a change frees space.
func (s *Store) room(ctx context.Context, size int) error {
	if err := s.refusal(); err != nil {
		return err
	}
	if !replica.UsesReserve(ctx) && !s.records.HasRoom(size) {
		return wire.ErrNoSpace
	}
	return nil
}

func (s *Store) refusal() error {
	if why := s.refuses.Load(); why != nil && *why != nil {
		return fmt.Errorf("%w: %w", wire.ErrReadOnly, *why)
	}
	return nil
}

// change makes a change on all machines, and returns when a majority has it and this one shows it.
func (s *Store) change(ctx context.Context, c consensus.Change) error {
	if err := cmp.Or(s.hopeless(), refuseAfterStaleRead(ctx)); err != nil {
		return err
	}
	outcomes, err := s.Member().Change(ctx, c)
	if err != nil {
		return s.explain(statusOf(err))
	}
	return errorOf(outcomes[0])
}

// statusOf converts an error of the Raft member to an error with a wire.Status.
func statusOf(err error) error {
	var status wire.Status
	switch {
	case errors.Is(err, consensus.ErrStopped):
		return stoppedError(err)
	case err == nil, errors.As(err, &status), errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, consensus.ErrUnknownOutcome), errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%w: %w", wire.ErrTimeout, err)
	}
	return fmt.Errorf("%w: %w", wire.ErrNoRoute, err)
}

// stoppedError returns the error for a request to a stopped member. The reason for the stop is included as
// text only. It can contain the status of another record, such as wire.ErrChecksum, and callers would then
// report the record that they asked for as lost.
func stoppedError(reason error) error {
	status := wire.ErrNoRoute
	switch {
	case errors.Is(reason, wire.ErrNoSpace):
		status = wire.ErrNoSpace
	case errors.Is(reason, wire.ErrReadOnly):
		status = wire.ErrReadOnly
	}
	return fmt.Errorf("%w: %s", status, reason.Error())
}
