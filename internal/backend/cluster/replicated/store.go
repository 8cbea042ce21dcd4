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
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Config configures one member.
type Config struct {
	// ID, LogCapacity, and Voters are passed to consensus.Config.
	ID, LogCapacity uint64
	Voters          []uint64
	// Bootstrap means that the cluster was created from the records that this member already had,
	// for example as a standalone registry. The other members receive these records in a Raft
	// snapshot, and discard any records that they had before.
	Bootstrap bool
	Peers     Peers
	Logger    *slog.Logger
	Tasks     *task.Runner // receives the results of the background work; optional
	// Rejoin is called with the tip of this member's log when the member has stopped with
	// consensus.ErrLostEntries. The function must make the cluster accept a new ID for the member,
	// call EraseRecords, and return that ID. If the cluster's log lacks the entry at the tip,
	// rejoining could lose writes, so the function must return ErrNotPrefix instead. If Rejoin is
	// nil, the member stays stopped.
	Rejoin func(context.Context, consensus.Tip) (id uint64, err error)
	// VerifyInterval is the pause between two steps of the member's check of its own disk. A full
	// check takes 65,536 steps. The default is 40 s.
	VerifyInterval time.Duration
	// CompareInterval is the pause between two steps of the background comparison of records with
	// the other members. Each step compares one range of IDs. The default is 5 s.
	CompareInterval time.Duration
	// FailFastAfter is how long the member may be without a leader, or wait for its disk, before
	// requests fail immediately. The default of 15 s outlasts elections and quick restarts.
	FailFastAfter time.Duration
	// OnlyMember reports whether the cluster has no other member. The function must not depend on
	// the log, which may be damaged. If OnlyMember is nil, other members are assumed to exist.
	OnlyMember func() bool
	// Removal describes a pending removal of other members from the cluster, according to the
	// membership that this member has applied. This field is optional.
	Removal func(context.Context) Removal
	// Rebuildable names the metadata records that the caller of Start can recreate. That caller
	// must rewrite such a record if KV.Metadata reports that no member has an intact copy.
	Rebuildable []string
	// Members returns the IDs of all members according to the newest known membership, or nil if
	// the membership is not known yet. If this field is nil, the applied Raft configuration is
	// used.
	Members func() []uint64
	// Excluded reports whether this member is leaving the cluster, or whether the cluster refuses
	// this member. Such a member serves no stale reads. This field is optional.
	Excluded func() bool
	// Reachable reports whether another member answers. It is used only for error messages. This
	// field is optional.
	Reachable func(id uint64) bool
}

// KV is a kv.Store with one group that is replicated to all members of a cluster.
type KV struct {
	own           *local.KV // the local replica
	group         uint32
	memberID      atomic.Uint64 // this member's Raft ID; changes when the member rejoins
	records       nodelink.Records
	config        consensus.Config
	member        atomic.Pointer[consensus.Runner]
	peers         Peers
	rejoin        func(context.Context, consensus.Tip) (uint64, error) // see Config.Rejoin
	failFastAfter time.Duration                                        // see Config.FailFastAfter
	chunks        chunkState
	log           *slog.Logger
	tasks         *task.Runner
	ready         chan struct{} // closed by Start
	repairs       atomic.Bool   // whether a background repair that repairLater has started is running
	refuses       atomic.Pointer[error]
	pause         pauseState
	ctx           context.Context
	cancel        context.CancelFunc

	lastComparison atomic.Pointer[Comparison]

	// These fields are copied from Config, which documents them.
	onlyMember, excluded func() bool
	removal              func(context.Context) Removal
	rebuildable          []string
	members              func() []uint64
	reachable            func(id uint64) bool

	// These fields track the health of the disk.
	readErrors readErrors
	probing    atomic.Pointer[time.Time]               // when KV.probe began its test read; nil if none is running
	replaced   struct{ records, chunks atomic.Uint64 } // numbers of repaired records and chunks
}

var (
	_ kv.Store       = (*KV)(nil)
	_ kv.LocalWriter = (*KV)(nil)
)

// New returns a store for one group of a node. The node must have exactly one backend for that
// group. Requests that reach the group through the node wait until Start is called. Close the store
// before closing the node.
func New(n *node.Node, group uint32, opts local.Options) (*KV, error) {
	s := &KV{own: local.New(n, group, opts), group: group, ready: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.chunks.init()
	var err error
	if s.records, err = nodelink.Of(n).Replicate(group, requests{s}); err != nil {
		return nil, err
	}
	return s, nil
}

// Start starts the Raft member and the background work. Only Close, HasLog, LogOwner, and
// EraseRecords may be called earlier.
func (s *KV) Start(cfg Config) error {
	s.memberID.Store(cfg.ID)
	s.peers = cfg.Peers
	s.log = cfg.Logger
	s.rejoin = cfg.Rejoin
	s.tasks = cmp.Or(cfg.Tasks, task.NewRunner(cfg.Logger))
	s.removal, s.rebuildable = cfg.Removal, cfg.Rebuildable
	s.onlyMember = cfg.OnlyMember
	s.members = cfg.Members
	s.excluded = cfg.Excluded
	s.reachable = cfg.Reachable
	s.failFastAfter = cmp.Or(cfg.FailFastAfter, defaultFailFastAfter)
	s.config = consensus.Config{ID: cfg.ID, Voters: cfg.Voters, LogCapacity: cfg.LogCapacity, Records: records{s.records, s.ctx, cfg.Bootstrap, s.repairLater}}
	if err := s.runOrSalvage(); err != nil {
		return err
	}
	close(s.ready)
	s.chunks.start(s.supervise)
	s.chunks.start(s.runBackfill)
	s.chunks.start(s.watchContact)
	s.chunks.start(s.sweep)
	s.chunks.start(s.expireLog)
	s.chunks.start(func() { s.compareForever(cmp.Or(cfg.CompareInterval, defaultCompareInterval)) })
	s.chunks.start(func() { s.verify(cmp.Or(cfg.VerifyInterval, defaultVerifyInterval)) })
	return nil
}

// run starts a Raft member on the stored log.
func (s *KV) run() error {
	r, err := consensus.Run(s.config, s.peers)
	if err == nil {
		s.member.Store(r)
	}
	return err
}

// supervise restarts the Raft member after a storage failure, such as a full disk. The Raft member
// stops on such a failure because it is not allowed to skip or refuse a committed entry. A member
// that has diverged, or needs an upgrade, stays stopped.
func (s *KV) supervise() {
	for {
		select {
		case <-s.Member().Done():
		case <-s.ctx.Done():
			return
		}
		for err := s.Member().Err(); err != nil && s.ctx.Err() == nil; err = s.runOrSalvage() {
			if errors.Is(err, consensus.ErrDiverged) {
				s.stayDiverged(err)
				return
			}
			if errors.Is(err, consensus.ErrUnknownFormat) {
				s.log.Error("this machine has stopped because it runs an older version than its cluster", "error", err)
				s.Member().Close()
				return
			}
			if errors.Is(err, consensus.ErrLostEntries) {
				if !s.becomeNewMember() {
					return
				}
				continue
			}
			if damaged, ok := errors.AsType[*consensus.RecordError](err); ok && s.recordRead(wire.ID(damaged.Key), err) {
				s.awaitRepairSources()
				if s.repairOrKeep(s.ctx, wire.ID(damaged.Key)) == nil {
					continue
				}
			}
			s.log.Error("storage failed; this machine stays out of the cluster until it works again", "error", err)
			s.Member().Close()
			_ = sleep.For(s.ctx, restartDelay)
			// Wait until the disk accepts writes again before restarting the member. If the member
			// were restarted on a read-only disk, it would wrongly appear healthy.
			for s.records.Err() != nil && s.ctx.Err() == nil {
				_ = sleep.For(s.ctx, restartDelay)
			}
		}
	}
}

func (s *KV) stayDiverged(cause error) {
	s.log.Error("this machine has diverged from its cluster and has stopped; "+
		"it may hold pushes that the other machines lack, so save them with cluster rejoin --export DIRECTORY", "error", cause)
	s.Member().Close()
}

// restartDelay is the pause before a stopped member is restarted.
const restartDelay = 5 * time.Second

// Close stops the member. The node keeps running, but the group accepts no more changes.
func (s *KV) Close() {
	s.cancel()
	s.chunks.close()
	if m := s.Member(); m != nil {
		m.Close()
	}
}

// Member returns the current Raft member. Each restart replaces the Raft member with a new
// instance.
func (s *KV) Member() *consensus.Runner { return s.member.Load() }

// Trace sets the tracer for all calls. It must be called before the store is used.
func (s *KV) Trace(t kv.Tracer) { s.own.Trace(t) }

// Stats returns the request counters of the group.
func (s *KV) Stats() elliptics.RequestStats { return s.own.Stats() }

// Full returns the store's only group if this member has no space for writes, and otherwise an
// empty list.
func (s *KV) Full() []uint32 { return s.own.Full() }

// ReadOnly returns the store's only group if this member's disk refuses writes, for example after
// an I/O error. Otherwise it returns an empty list.
func (s *KV) ReadOnly() []uint32 { return s.own.ReadOnly() }

// LastRefusal returns the time of the last write that failed for lack of space, or the zero time if
// there was none.
func (s *KV) LastRefusal() time.Time { return s.own.LastRefusal() }

// RetryRefused tests whether a full or read-only disk accepts writes again.
func (s *KV) RetryRefused(ctx context.Context) {
	// The test write needs less room than checkWritable demands, so it could succeed while pushes
	// still fail.
	if s.records.HasRoom(0) {
		s.own.RetryRefused(ctx)
	}
}

// Groups implements kv.Store.
func (s *KV) Groups() []uint32 { return []uint32{s.group} }

// ID implements kv.Store.
func (s *KV) ID(key string) wire.ID { return s.own.ID(key) }

func (s *KV) isOnlyVoter() bool { return slices.Equal(s.Member().Status().Voters, []uint64{s.id()}) }

func (s *KV) Read(ctx context.Context, group uint32, key string, offset, size uint64) (v kv.Value, err error) {
	if format.IsChunk(key) {
		return s.readChunk(ctx, key, offset, size)
	}
	if err = s.readBarrier(ctx, key); err != nil {
		return v, err
	}
	return s.readRepaired(ctx, s.ID(key), func() (kv.Value, error) { return s.own.Read(ctx, group, key, offset, size) })
}

// Salvage implements kv.Store.
func (s *KV) Salvage(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if err := s.readBarrier(ctx, key); err != nil {
		return kv.Value{}, err
	}
	return s.own.Salvage(ctx, group, key, offset, size)
}

// ReadID implements kv.Store.
func (s *KV) ReadID(ctx context.Context, group uint32, id wire.ID, offset, size uint64) (kv.Value, error) {
	if err := s.readBarrier(ctx, ""); err != nil {
		return kv.Value{}, err
	}
	return s.readRepaired(ctx, id, func() (kv.Value, error) { return s.own.ReadID(ctx, group, id, offset, size) })
}

// OpenLocal implements kv.Store.
func (s *KV) OpenLocal(ctx context.Context, group uint32, key string, size int) (io.ReaderAt, error) {
	if !format.IsChunk(key) {
		return nil, kv.ErrNotLocal
	}
	return s.own.OpenLocal(ctx, group, key, size)
}

// Scan implements kv.Store.
func (s *KV) Scan(ctx context.Context, group uint32, r kv.Range, missing kv.MissingNodes, f func(kv.RecordInfo) error) error {
	if err := s.readBarrier(ctx, ""); err != nil {
		return err
	}
	return s.own.Scan(ctx, group, r, missing, f)
}

// WriteLocal implements kv.LocalWriter for chunks. It returns when a quorum has stored the chunk.
func (s *KV) WriteLocal(ctx context.Context, _ uint32, key string, w kv.Write, done func()) (wait func(context.Context) error, err error) {
	if !format.IsChunk(key) {
		return nil, kv.ErrNotLocal
	}
	return nil, s.own.Do(ctx, "write", key, func(ctx context.Context) error {
		if err := cmp.Or(s.checkAvailable(), refuseAfterStaleRead(ctx)); err != nil {
			done()
			return err
		}
		return s.explain(s.writeChunk(ctx, s.ID(key), Attributes{w.Timestamp, w.Flags}, w.Data, done))
	})
}

func (s *KV) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if format.IsChunk(key) {
		// Copy the data, because a hung disk may still read it after Write has returned.
		w.Data = [][]byte{slices.Concat(w.Data...)}
		_, err := s.WriteLocal(ctx, group, key, w, func() {})
		return err
	}
	return s.own.Do(ctx, "write", key, func(ctx context.Context) error {
		c := s.changeOf(key, &w)
		err := s.checkWritable(ctx, len(c.Data))
		if err == nil {
			err = s.change(ctx, c)
		} else {
			err = s.explain(err)
		}
		s.own.Wrote(ctx, s.group, [][]byte{c.Data}, err)
		return err
	})
}

func (s *KV) Remove(ctx context.Context, _ uint32, key string) error {
	return s.own.Do(ctx, "remove", key, func(ctx context.Context) error {
		return s.remove(ctx, s.ID(key), format.IsChunk(key))
	})
}

// remove replaces a record or a chunk with a tombstone. The tombstone stores the current time and
// whether it stands for a chunk, because KV.sweep needs both to decide when the tombstone expires.
func (s *KV) remove(ctx context.Context, id wire.ID, isChunk bool) error {
	c := consensus.Change{Key: consensus.Key(id), Remove: true, Timestamp: uint64(time.Now().UnixNano())}
	if isChunk {
		c.Flags = format.FlagsChunk
	}
	return s.change(ctx, c)
}

// ForgetID implements kv.Store.
func (s *KV) ForgetID(ctx context.Context, _ uint32, id wire.ID, ts format.Timestamp) error {
	return s.own.Do(ctx, "forget", "", func(ctx context.Context) error {
		return s.change(ctx, consensus.Change{Key: consensus.Key(id), Timestamp: uint64(ts), Flags: format.FlagsMoved, IfNotNewer: true})
	})
}

// Refuse makes this member refuse the writes of its clients with the given error. Calling Refuse
// with nil makes the member accept writes again.
func (s *KV) Refuse(why error) { s.refuses.Store(&why) }

// checkWritable returns an error if KV.Refuse has disabled writes. It also returns an error if the
// disk is full and ctx does not permit using the reserved disk space.
func (s *KV) checkWritable(ctx context.Context, size int) error {
	if err := s.refusal(); err != nil {
		return err
	}
	if !kv.UsesReserve(ctx) && !s.records.HasRoom(size) {
		return wire.ErrNoSpace
	}
	return nil
}

func (s *KV) refusal() error {
	if why := s.refuses.Load(); why != nil && *why != nil {
		return fmt.Errorf("%w: %w", wire.ErrReadOnly, *why)
	}
	return nil
}

// change proposes a change, and returns when it is committed and applied on this member.
func (s *KV) change(ctx context.Context, c consensus.Change) error {
	if err := cmp.Or(s.checkAvailable(), refuseAfterStaleRead(ctx)); err != nil {
		return err
	}
	outcomes, err := s.propose(ctx, c)
	if err != nil {
		return s.explain(statusOf(err))
	}
	return errorOf(outcomes[0])
}

// statusOf converts an error of the Raft member to an error with a wire.Status.
func statusOf(err error) error {
	switch {
	case errors.Is(err, consensus.ErrStopped):
		return stoppedError(err)
	case err == nil, errors.As(err, new(wire.Status)), errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, consensus.ErrUnknownOutcome), errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%w: %w", wire.ErrTimeout, err)
	}
	return fmt.Errorf("%w: %w", wire.ErrNoRoute, err)
}

// stoppedError returns the error for a request to a stopped member. It includes the reason for the
// stop as text, and deliberately does not wrap it. If a damaged record has stopped the member, the
// reason is wire.ErrChecksum. A caller that saw this error would conclude that the record that it
// requested is lost, although the damage may be in another record.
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
