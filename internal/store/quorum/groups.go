package quorum

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Options configure Groups. The zero value of each field selects its default.
type Options struct {
	// Timeout bounds background work, including writes that no caller waits for any more. The
	// default is 1 minute.
	Timeout time.Duration
	// Backlog limits the memory of the unfinished writes to a lagging group, in bytes. The default
	// is MaxBacklog. The group misses the writes that exceed it.
	Backlog int
	// AllGroups makes every operation need all groups instead of a majority. It is meant for tools
	// that must not miss data that only a minority has.
	AllGroups bool
	// IgnoreSyncStates treats every group as in sync. It is safe only together with AllGroups.
	IgnoreSyncStates bool
	// NoRepair disables read repair, and is meant for a kv.Store that discards writes. A read then
	// returns the newest version that a majority already has, if it can determine that version. It
	// ignores a newer version in a minority, because that version may never reach a majority.
	NoRepair bool
	// ReadOrder selects the group from which a chunk is read first. The default is RoundRobin.
	ReadOrder ReadOrder
	// OnDamagedRecord is called for a record that is quarantined or damaged in too many groups, and
	// OnDamagedValue for the key of such a log or ballot. They must not block.
	OnDamagedRecord, OnDamagedValue func(name string)
	// OnDamagedReplica is called when a read finds damage in one of several groups, even if the
	// other groups let the read succeed. It must not block.
	OnDamagedReplica func(Replica)
	// Logger receives messages for operators. By default, nothing is logged.
	Logger *slog.Logger
	// Now is the wall clock. The default is time.Now.
	Now func() time.Time
	// Clock generates the timestamps. The default is a clock based on Now. Tests set it to get
	// repeatable timestamps.
	Clock *format.Clock
}

func (o *Options) fill() {
	if o.Timeout == 0 {
		o.Timeout = time.Minute
	}
	if o.Backlog == 0 {
		o.Backlog = MaxBacklog
	}
	if o.OnDamagedRecord == nil {
		o.OnDamagedRecord = func(string) {}
	}
	if o.OnDamagedValue == nil {
		o.OnDamagedValue = func(string) {}
	}
	if o.OnDamagedReplica == nil {
		o.OnDamagedReplica = func(Replica) {}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Clock == nil {
		o.Clock = format.NewClock(o.Now)
	}
}

// Groups performs quorum reads and writes on the groups of a kv.Store. A process should use one
// Groups value for each store, so that all callers share the clock, the latency estimates and the
// background work. It is safe for concurrent use. Its fields must not be changed.
type Groups struct {
	Store      kv.Store
	Properties kv.Properties // the result of Store.Properties
	IDs        []uint32      // the result of Store.Groups
	Need       int           // the quorum size: a majority, or all groups
	Clock      *format.Clock
	Tasks      *Tasks // tracks the background work

	opt        Options
	tracker    kv.SyncTracker // nil if the store does not track sync states
	groupCount atomic.Int32   // the largest SyncState.GroupCount that any group has reported
	// bootstrapCount is the largest SyncState.BootstrapCount that any group has reported.
	bootstrapCount atomic.Int32
	bootstrapped   atomic.Bool         // whether the method bootstrap has succeeded in this process
	bootstrapping  *semaphore.Weighted // a lock that is held while the method bootstrap runs

	entry atomic.Pointer[writerEntry] // nil without KeepWriterEntry

	awaitsAll    atomic.Bool // see AwaitEveryGroup
	all          []int       // all indexes into IDs, from 0 to len(IDs)-1
	health       *health
	chunkRepairs chunkRepairs
	counts       counts

	groupCounts []groupCounts // the statistics of each group, indexed like IDs

	mu     sync.Mutex
	warned map[string]time.Time
	future map[Item]bool
}

// New returns a Groups value for a store. It sends no requests. The caller must eventually call
// Close on the field Tasks.
func New(store kv.Store, opt Options) (*Groups, error) {
	opt.fill()
	ids := store.Groups()
	if len(ids) == 0 {
		return nil, errors.New("the storage has no groups")
	}
	if err := kv.CheckProperties(store); err != nil {
		return nil, err
	}
	gs := &Groups{
		Store: store, Properties: store.Properties(), IDs: ids, Need: len(ids)/2 + 1, Clock: opt.Clock,
		opt: opt, Tasks: newTasks(), health: newHealth(len(ids), opt.ReadOrder), warned: make(map[string]time.Time),
		groupCounts: make([]groupCounts, len(ids)), bootstrapping: semaphore.NewWeighted(1), future: make(map[Item]bool),
	}
	if !opt.IgnoreSyncStates {
		gs.tracker, _ = store.(kv.SyncTracker)
	}
	if opt.AllGroups {
		gs.Need = len(ids)
	}
	for i := range ids {
		gs.all = append(gs.all, i)
	}
	return gs, nil
}

// RemoveEverywhere removes a key from every group, or returns an error that names the group that
// failed. Servers cannot make a removal conditional, so the removal could destroy a concurrent
// write. If other processes may be writing, use RemoveEverywhere only for keys that are never
// reused.
func (gs *Groups) RemoveEverywhere(ctx context.Context, key string) error {
	for _, g := range gs.IDs {
		if err := gs.Store.Remove(ctx, g, key); err != nil && !kv.IsNotFound(err) {
			return fmt.Errorf("group %d: remove %s: %w", g, key, err)
		}
	}
	return nil
}

// Failed logs that a request to a group has failed, at most once a minute for each group. It does
// not log canceled requests, missed votes, or conditional writes whose condition did not hold.
func (gs *Groups) Failed(group uint32, err error) {
	if kv.IsConflict(err) || errors.Is(err, context.Canceled) || errors.Is(err, errNoVote) {
		return
	}
	message := "a group does not answer or refuses"
	if errors.Is(err, errLagging) {
		message = "a group is slower than the others"
	}
	gs.Warn(fmt.Sprint("group ", group), message, "group", group, "error", err)
}

// Warn logs a warning, at most once a minute for each topic.
func (gs *Groups) Warn(topic, message string, args ...any) {
	now := gs.opt.Now()
	gs.mu.Lock()
	quiet := now.Sub(gs.warned[topic]) < time.Minute
	if !quiet {
		if len(gs.warned) > 1000 {
			clear(gs.warned)
		}
		gs.warned[topic] = now
	}
	gs.mu.Unlock()
	if !quiet {
		gs.opt.Logger.Warn(message, args...)
	}
}
