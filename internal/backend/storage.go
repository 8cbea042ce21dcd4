// Package backend opens the storage of a registry or a tool: a single data directory, a member of a
// Raft cluster, or groups of Elliptics nodes with majority-quorum replication. It provides the one
// store that the whole process shares, and knows nothing about HTTP or images.
package backend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Storage holds the images of a registry. It consists of an Elliptics client and, if one runs in
// this process, the embedded node.
type Storage struct {
	Parameters config.Parameters
	Client     *elliptics.Client
	Node       *node.Node // nil if the node runs in another process
	logger     *slog.Logger
	tasks      *task.Runner // receives the results of the store's background work; if nil, they are only logged
	// Cluster is the Raft cluster member that runs in this process, or nil.
	Cluster *cluster.Cluster
	// Stale is set if the storage is the data directory of a stopped cluster member. Such a storage
	// is read-only, and may lack the latest changes.
	Stale  bool
	groups replicas
	store  *store.Records
	// finishMarking is the result of StartMarkingGaps, or nil with a single group.
	finishMarking func()
	nodeStart     func(context.Context) time.Time // see store.Options.NodeStart

	// localReader reads the local state of a cluster member that has no quorum. It is nil unless
	// ReadOnly has fallen back to that state.
	localReader *cluster.LocalReader
}

// replicas is the key-value store below a Storage, with methods that report which groups refuse
// writes. It is implemented by local.KV for a single data directory, by replicated.KV for a Raft
// cluster, and by groups.KV for groups of Elliptics nodes.
type replicas interface {
	kv.Store
	Trace(kv.Tracer)
	Full() []uint32
	ReadOnly() []uint32
	LastRefusal() time.Time
	RetryRefused(context.Context)
}

// closeTimeout is how long Storage.Close waits for the embedded node to finish its running
// requests.
const closeTimeout = 5 * time.Second

// Open opens the storage for a registry. It fails with *node.InUseError if a node already runs on
// the data directory. Canceling ctx aborts a slow start.
func Open(ctx context.Context, p config.Parameters, logger *slog.Logger) (*Storage, error) {
	return open(ctx, p, false, nil, logger)
}

// open implements Open. If allowReadOnly is true, the data directory may be on a read-only file
// system. prepare may be nil.
func open(ctx context.Context, p config.Parameters, allowReadOnly bool, prepare Prepare, logger *slog.Logger) (*Storage, error) {
	cfg, err := p.ClientConfig(logger)
	if err != nil {
		return nil, err
	}
	s := &Storage{Parameters: p, logger: logger, tasks: task.NewRunner(logger)}
	if p.Embedded != "" {
		n, err := openForWriting(ctx, p, allowReadOnly, logger)
		if err != nil {
			return nil, err
		}
		s.Node = n
		if err := s.joinCluster(ctx, prepare); err != nil {
			return nil, errors.Join(err, s.Close())
		}
		cfg.Remotes = []string{n.Remote()}
		cfg.Dial = n.Dial
		cfg.KnownOnly = true
	}
	return s, s.connect(cfg)
}

// Simulated returns a storage without nodes, so that fsck and scrub can run on simulated groups.
// The caller closes the store instead of the storage.
func Simulated(records *store.Records) *Storage { return &Storage{store: records} }

// InUse checks whether a node already runs on the data directory, and if so returns the error that
// Open would return. It returns nil if no node runs on the directory, or if no embedded node is
// configured. It changes nothing.
func InUse(p config.Parameters) error {
	if p.Embedded == "" {
		return nil
	}
	return node.InUse(p.Embedded)
}

// OpenForTool opens the storage for a tool. If a node already runs on the data directory, it
// connects to that node. The directory may be on a read-only file system, in which case writes
// fail. OpenForTool refuses the directory of a stopped cluster member; see OpenForReading.
func OpenForTool(ctx context.Context, p config.Parameters, logger *slog.Logger) (*Storage, error) {
	if p.Embedded == "" {
		return Open(ctx, p, logger)
	}
	remote, running, err := node.Running(p.Embedded)
	if err != nil {
		return nil, err
	}
	if !running {
		// Refuse a cluster member's directory before opening it. The tool must not even lock the
		// directory, because the registry may be about to start.
		if len(p.Cluster) > 0 || cluster.Belongs(p.Embedded) {
			return nil, fmt.Errorf("%s belongs to a cluster, and its registry is stopped: start it, or run this command on another machine", p.Embedded)
		}
		return open(ctx, p, true, nil, logger)
	}
	cfg, err := p.ClientConfig(logger)
	if err != nil {
		return nil, err
	}
	s := &Storage{Parameters: p, logger: logger}
	cfg.Remotes, cfg.KnownOnly = []string{remote}, true
	return s, s.connect(cfg)
}

// openNode opens the embedded node. Before that, it calls adjust() so that the caller can change
// the node's configuration.
func openNode(ctx context.Context, p config.Parameters, logger *slog.Logger, adjust func(*node.Config)) (*node.Node, error) {
	cfg, err := nodeConfig(p, logger)
	if err != nil {
		return nil, err
	}
	cfg.Starting = ctx
	adjust(&cfg)
	n, err := OpenNode(p.Embedded, p.Groups, cfg)
	return n, adviseMember(err)
}

func nodeConfig(p config.Parameters, logger *slog.Logger) (cfg node.Config, err error) {
	cfg = node.Config{Listen: p.Listen, Logger: logger, AcceptLoss: p.AcceptLoss, Progress: p.Progress, Budget: p.DiskBudget}
	if p.Sync != "" {
		if cfg.Sync, err = node.ParseSyncMode(p.Sync); err != nil {
			return cfg, fmt.Errorf("storage.%s.sync: %w", config.Name, err)
		}
	}
	return cfg, nil
}

func (s *Storage) connect(cfg elliptics.Config) error {
	client, err := elliptics.New(cfg)
	if err != nil {
		return errors.Join(err, s.Close())
	}
	s.Client = client
	p := s.Parameters.WithDefaults()
	opt := groups.OptionsFor(p)
	opt.Embedded = s.Parameters.Embedded != ""
	shared := groups.New(client, opt)
	s.groups = shared
	if s.Cluster != nil {
		s.groups = s.Cluster.Store()
	} else if s.Node != nil && len(p.Groups) == 1 && shared.HasOneNode(p.Groups[0]) {
		// A single group on the embedded node needs no replication, so call the node directly,
		// bypassing package groups. Several groups in one data directory do not take this shortcut,
		// because they may be replicas on separate disks.
		s.groups = local.New(s.Node, p.Groups[0], s.localOptions())
	}
	s.nodeStart = s.publishStart()
	if s.store, err = store.New(s.groups, s.options()); err != nil {
		return errors.Join(fmt.Errorf("storage.%s: %w", config.Name, err), s.Close())
	}
	if len(p.Groups) > 1 {
		s.finishMarking = sync.OnceFunc(s.store.Groups().StartMarkingGaps())
	}
	return nil
}

func (s *Storage) localOptions() local.Options {
	p := s.Parameters.WithDefaults()
	return local.Options{Namespace: p.Namespace, Timeout: p.WaitTimeout, NoChecksum: p.Flag(config.FlagNoChecksum)}
}

// joinCluster makes the embedded node a replica in a Raft cluster, if one is configured.
func (s *Storage) joinCluster(ctx context.Context, prepare Prepare) (err error) {
	p := s.Parameters
	if len(p.Cluster) == 0 {
		return nil
	}
	s.Cluster, err = cluster.Open(ctx, s.Node, cluster.Config{
		Names: p.Cluster, Secret: p.Secret, Listen: p.ClusterListen, Dir: p.Embedded, Group: p.WithDefaults().Groups[0], Local: s.localOptions(), Logger: s.logger, Waits: p.Waits,
		Tasks: s.tasks, BeforeForming: s.beforeForming(prepare),
	})
	return err
}

func (s *Storage) options() store.Options {
	p := s.Parameters.WithDefaults()
	return store.Options{
		ChunkSize: p.ChunkSize, TrashGrace: p.TrashGrace, ReadOrder: p.ReadOrder(), Logger: s.logger,
		WriteMemory: s.Parameters.WriteMemory, ReadMemory: s.Parameters.ReadMemory, Tasks: s.tasks,
		LastLoss: s.ofOnlyReplica(engine.LossTime), LastHole: s.ofOnlyReplica(s.holeTime), NodeStart: s.nodeStart,
	}
}

// ofOnlyReplica binds timeOf to the engine's directory, or returns nil if other replicas have the
// records. Unlike LastLoss, it also works in a command beside a running registry.
func (s *Storage) ofOnlyReplica(timeOf func(dir string) time.Time) func() time.Time {
	p := s.Parameters
	ids := p.WithDefaults().Groups
	if p.Embedded == "" || len(ids) != 1 || len(p.Cluster) > 0 {
		return nil
	}
	dir := filepath.Join(p.Embedded, fmt.Sprint("group-", ids[0]))
	return func() time.Time { return timeOf(dir) }
}

// holeTime reads no file in a registry, whose requests call it.
func (s *Storage) holeTime(dir string) time.Time {
	if s.Node == nil {
		return engine.HoleTime(dir)
	}
	return nodelink.Of(s.Node).LastHole()
}

// connectTimeout limits how long a starting registry waits for its storage.
const connectTimeout = 5 * time.Second

// Wait waits up to five seconds for connections to all groups, so that the first requests do not
// fail. It logs an error if a group remains unreachable.
func (s *Storage) Wait(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := s.Client.Wait(ctx, s.Parameters.Groups...); err != nil {
		s.logger.Error("the storage cannot be reached yet; requests are answered 503 until it can", "error", err)
		return
	}
	if err := s.CheckGroups(ctx); err != nil {
		s.logger.Error("a group is missing; compare storage."+config.Name+".groups with the groups that the nodes serve", "error", err)
	}
}

// Nodes returns the status of every known Elliptics node.
func (s *Storage) Nodes() []elliptics.RemoteStatus {
	nodes := s.Client.Remotes()
	if own, ok := s.groups.(*local.KV); ok && len(nodes) == 1 {
		nodes[0].Stats = own.Stats()
	}
	return nodes
}

// Connects counts the times that any node was connected after having no connection.
func (s *Storage) Connects() uint64 { return groups.Connects(s.Client) }

// Store returns the store that package images uses. Closing the storage closes it.
func (s *Storage) Store() *store.Records { return s.store }

// Trace sets the tracer for requests to the groups. It must be called before the first request.
func (s *Storage) Trace(t kv.Tracer) { s.groups.Trace(t) }

// Full lists the groups that have no space for writes.
func (s *Storage) Full() []uint32 { return s.groups.Full() }

// ReadOnlyGroups lists the groups that refuse writes, as after a disk error.
func (s *Storage) ReadOnlyGroups() []uint32 {
	groups := s.groups.ReadOnly()
	if s.Node != nil {
		// Also ask the embedded node, which knows of a disk error before any write fails.
		for _, st := range s.Node.Stores() {
			isReadOnly := st.ReadOnly != nil || s.LostClaim() != nil
			if isReadOnly && !slices.Contains(groups, st.Group) {
				groups = append(groups, st.Group)
			}
		}
	}
	return groups
}

// UnlinkedFiles lists the data files that were removed or replaced while the embedded node has them
// open. Their content is lost when the node stops.
func (s *Storage) UnlinkedFiles() []string {
	if s.Node == nil {
		return nil
	}
	return nodelink.Of(s.Node).Unlinked()
}

// OwnsDirectory reports whether this process may change files in the data directory. That is so
// while its embedded node has the claim, which another process can take during a pause.
func (s *Storage) OwnsDirectory() bool {
	return s.Node != nil && nodelink.Of(s.Node).CheckClaim() == nil
}

// LostClaim returns an error if the embedded node has found that another process has taken over its
// data directory. It never waits for the disk.
func (s *Storage) LostClaim() error {
	if s.Node == nil {
		return nil
	}
	return nodelink.Of(s.Node).LostClaim()
}

// LastLoss returns when the embedded node last found that its data files had lost acknowledged
// records, or zero.
func (s *Storage) LastLoss() time.Time {
	if s.Node == nil {
		return time.Time{}
	}
	return nodelink.Of(s.Node).LastLoss()
}

// FoundIndexDamage reports whether the embedded node has found damage in an index. The next Open
// rebuilds that index, unless the node has already done so.
func (s *Storage) FoundIndexDamage() bool {
	return s.Node != nil && nodelink.Of(s.Node).FoundIndexDamage()
}

// RetryRefused tests whether the groups that are full or read-only accept writes again.
func (s *Storage) RetryRefused(ctx context.Context) { s.groups.RetryRefused(ctx) }

// Machine returns a name that no other registry on this storage has, and that is tied to the data
// directory, so that it survives a recreated container. It returns "" without an embedded node.
func (s *Storage) Machine() string {
	switch {
	case s.Cluster != nil:
		return s.Cluster.Self().ID.String()
	case s.Node != nil:
		return "single"
	}
	return ""
}

// LastRefusal returns the last time at which a group had no space for a write, or the zero time if
// that never happened.
func (s *Storage) LastRefusal() time.Time { return s.groups.LastRefusal() }

// Compact tells the nodes to release the disk space of removed records, and waits until they have
// finished.
func (s *Storage) Compact(ctx context.Context) error {
	return groups.Compact(ctx, s.Client, s.Parameters.WithDefaults().Groups)
}

// UnreachableNodes lists the known nodes that are unreachable and have not left their group
// permanently. Tools cannot see the data on these nodes. UnreachableNodes first waits until the
// client has tried to connect to each node.
func (s *Storage) UnreachableNodes(ctx context.Context) (nodes []string) {
	if s.Client == nil {
		return nil
	}
	wait, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	// Ignore the error, because the unreachable nodes are collected below.
	_ = s.Client.Settle(wait)
	shared, _ := s.groups.(*groups.KV)
	for _, r := range s.Client.Remotes() {
		if r.Connections == 0 && (shared == nil || !shared.HasLeft(ctx, r.Address)) {
			nodes = append(nodes, r.Address)
		}
	}
	return nodes
}

// Close closes the client, and stops the cluster member and the embedded node if they run in this
// process.
func (s *Storage) Close() error {
	var errs []error
	if s.finishMarking != nil {
		s.finishMarking()
	}
	if s.store != nil {
		errs = append(errs, s.store.Close())
	}
	if s.localReader != nil {
		s.localReader.Close()
	}
	if s.Client != nil {
		errs = append(errs, s.Client.Close())
	}
	if s.Cluster != nil {
		s.Cluster.Close()
	}
	if s.Node != nil {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		errs = append(errs, s.Node.Shutdown(ctx))
	}
	return errors.Join(errs...)
}
