package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
)

// Config configures a member.
type Config struct {
	// Names lists the seeds, each as host or host:port. It must include this machine. To form a new
	// cluster, it must list all machines. Afterwards a subset is enough, because the cluster stores
	// its membership.
	Names []string
	// Secret is the path of the file with the secret that all members share.
	Secret string
	// Listen is the address on which this member listens for the other members. By default, the
	// member listens on all interfaces, and takes the port from the alphabetically first entry of
	// Names.
	Listen string
	// Dir is the data directory. Group is the Elliptics group in that directory that the cluster
	// replicates.
	Dir    string
	Group  uint32
	Local  local.Options
	Logger *slog.Logger
	// Tasks receives the results of the member's background work. If Tasks is nil, the results are
	// only logged.
	Tasks *task.Runner
	// Waits, if not nil, is called periodically while Open waits for other machines.
	Waits func()
	// BeforeForming, if not nil, is called on the machine that is about to form a new cluster,
	// after all seeds have answered. It may write to the group directly, and the cluster then
	// begins with those records. If it fails, no cluster forms.
	BeforeForming func(context.Context) error

	// Tests replace the following fields.
	now       func() time.Time
	drainTime time.Duration
	listen    func(network, address string) (net.Listener, error)
	dial      func(ctx context.Context, network, address string) (net.Conn, error)
}

// Cluster represents this machine's membership in a cluster. It runs the replicated store and talks
// to the other members.
type Cluster struct {
	cfg   Config
	log   *slog.Logger
	node  *node.Node
	seeds []string // Config.Names as a sorted list of host:port pairs
	// process is a random ID that distinguishes this process from earlier processes on the same
	// data directory, and from processes on clones of that directory.
	process uint64
	started time.Time
	// hadImages is set if the data directory had images before the cluster formed.
	hadImages atomic.Bool
	// forming is set once this machine has called Config.BeforeForming.
	forming atomic.Bool

	secrets *peers.Secrets
	client  *peers.Client
	// prober sends requests without this member's identity, so any cluster with the same secret
	// answers them.
	prober  *peers.Client
	network *peers.Network
	server  *peers.Server
	store   *replicated.KV
	ready   chan struct{} // closed when c.store has started

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	saving       sync.Mutex // serializes updateIdentity
	own          atomic.Pointer[identity]
	settings     atomic.Pointer[map[string]string]
	loaded       atomic.Pointer[map[string]string]
	usersChanged atomic.Pointer[time.Time]
	report       atomic.Pointer[func(context.Context) Report]
	trail        atomic.Pointer[TrailFunc]
	watched      atomic.Pointer[Status]
	eviction     atomic.Pointer[func() (evicts bool, bytes int64)]

	mu      sync.Mutex
	members membership // the newest membership that this member knows
	// processes holds, for each member, the random ID (Cluster.process) of the process that was
	// last accepted as that member. Cluster.admit uses it to detect clones.
	processes map[ID]uint64
	// witnessed maps each member to the highest committed log index that it is known to have
	// stored.
	witnessed map[ID]uint64
	found     discovered
	latency   map[ID]*latency
	waiting   waiting
	// clockSkew is how far the local clock is ahead of the majority. It is 0 if the difference is
	// within maxSkew.
	clockSkew time.Duration

	reconnected time.Time // when Cluster.reconnect last closed the idle connections
}

var errStarting = errors.New("the registry is still starting")

// Check returns the error that Open would return for invalid names or an unusable secret.
func Check(names []string, secret string) error {
	if _, err := addresses(names); err != nil {
		return err
	}
	_, err := peers.ReadSecrets(secret)
	return err
}

// Open starts a member on the embedded node n. It forms a cluster, joins one, or resumes as the
// member that the data directory belongs to. It returns when the cluster has formed, or when ctx
// ends. If the cluster had already formed, Open does not wait for a quorum. Close must be called
// before n is closed.
func Open(ctx context.Context, n *node.Node, cfg Config) (*Cluster, error) {
	c, err := newCluster(ctx, n, cfg)
	if err != nil {
		return nil, err
	}
	if err := c.listen(); err != nil {
		return nil, err
	}
	if err := c.start(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// newCluster reads the configuration and the data directory.
func newCluster(ctx context.Context, n *node.Node, cfg Config) (c *Cluster, err error) {
	if cfg.now == nil {
		cfg.now = time.Now
	}
	if cfg.listen == nil {
		cfg.listen = net.Listen
	}
	cfg.drainTime = cmp.Or(cfg.drainTime, drainTime)
	c = &Cluster{
		cfg: cfg, log: cfg.Logger, node: n, process: rand.Uint64(), started: time.Now(), ready: make(chan struct{}),
		processes: map[ID]uint64{}, witnessed: map[ID]uint64{},
		latency: map[ID]*latency{}, found: discovered{addresses: map[ID]string{}},
	}
	c.waiting.nextLog = c.started.Add(logWaitAfter)
	if c.seeds, err = addresses(cfg.Names); err != nil {
		return nil, err
	}
	if c.secrets, err = peers.ReadSecrets(cfg.Secret); err != nil {
		return nil, err
	}
	if w := c.secrets.Warning(); w != "" {
		c.log.Warn(w)
	}
	id, err := loadIdentity(cfg.Dir)
	if err != nil {
		return nil, err
	}
	if id.Recovering {
		return nil, fmt.Errorf("\"cluster recover\" was interrupted on %s; run it again", cfg.Dir)
	}
	c.own.Store(&id)
	// Create the replicated store now, so that requests to the Elliptics group wait until Raft has
	// started. A CLI command could otherwise write to the group directly, and that write would be
	// lost when this machine joins the cluster.
	if c.store, err = replicated.New(n, cfg.Group, cfg.Local); err != nil {
		return nil, err
	}
	if err := c.checkLog(); err != nil {
		return nil, err
	}
	if id.Cluster == 0 || id.Bootstrap {
		err = c.lookForImages(ctx)
	}
	return c, err
}

// lookForImages checks whether the data directory has images, and stores the result in c.hadImages.
func (c *Cluster) lookForImages(ctx context.Context) error {
	found, err := hasImages(ctx, c.node, c.cfg.Group)
	c.hadImages.Store(found)
	return err
}

// listen starts to answer other members.
func (c *Cluster) listen() error {
	_, port, _ := net.SplitHostPort(c.seeds[0])
	l, err := c.cfg.listen("tcp", cmp.Or(c.cfg.Listen, ":"+port))
	if err != nil {
		return fmt.Errorf("cannot listen for the other machines of the cluster: %w; free the port, "+
			"or give all machines another port, as in reg1:5011,reg2:5011; if several registries share a host, set storage.elliptics.clusterlisten", err)
	}
	err = c.updateIdentity(func(id *identity) {
		id.Address, id.Secret = l.Addr().String(), absolute(c.cfg.Secret)
	})
	if err != nil {
		return errors.Join(err, l.Close())
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.client = peers.NewClient(c.secrets, c.greeting)
	c.prober = peers.NewClient(c.secrets, func() peers.Greeting { return peers.Greeting{Format: peers.CurrentFormat} })
	c.client.Dial, c.prober.Dial = c.cfg.dial, c.cfg.dial
	c.network = peers.NewNetwork(c.client)
	mux := http.NewServeMux()
	c.handle(mux)
	c.server = &peers.Server{Secrets: c.secrets, Self: c.greeting, Admit: c.admit, Handler: mux, Log: c.log}
	c.tasks.Go(func() { _ = c.server.Serve(l) })
	return nil
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// start makes this member form, join, or resume its cluster, and waits until the cluster has
// formed.
func (c *Cluster) start(ctx context.Context) error {
	witnessed, err := c.enter(ctx)
	if err != nil {
		return err
	}
	id := c.identity()
	cfg := replicated.Config{
		ID: uint64(id.Member), Bootstrap: id.Bootstrap, Peers: replicated.Transport{Network: c.network}, Logger: c.log,
		OnlyMember: func() bool { return IsOnlyMember(c.cfg.Dir) }, Members: c.memberIDs, Rejoin: c.rejoinAfterRollback,
		Excluded: c.isExcluded, Reachable: c.isReachable,
		Removal: c.pendingRemoval, Rebuildable: []string{membershipKey}, Tasks: c.cfg.Tasks,
	}
	if id.Bootstrap {
		cfg.Voters = []uint64{cfg.ID}
	}
	if err := c.store.Start(cfg); err != nil {
		return err
	}
	// Detect a disk rollback. The other members have seen this member store the log up to the index
	// witnessed. If the local log is shorter, RequireEntry stops Raft before this member can vote.
	// The error needs no handling here, because the store then calls rejoinAfterRollback.
	_ = c.store.Member().RequireEntry(ctx, witnessed)
	renamed := make(chan struct{})
	c.tasks.Go(func() {
		defer close(renamed)
		c.registerName()
	})
	// The data directory may have moved to a new address. Until registerName has stored that
	// address, a machine that joins under the old address would replace this member. So if this
	// member is the only voter, wait for registerName before accepting join requests. With other
	// voters, do not wait, because startup must not depend on reaching them.
	for c.isOnlyVoter() && !isClosed(renamed) {
		if err := sleep.For(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
	close(c.ready)
	c.tasks.Go(c.followMembership)
	c.tasks.Go(c.runDiscovery)
	c.tasks.Go(c.lead)
	if err := c.awaitFormed(ctx); err != nil {
		return err
	}
	c.store.AwaitRepair(ctx)
	c.tasks.Go(c.watch)
	return nil
}

// enter prepares this member for starting Raft. Depending on the stored identity, it forms or joins
// a cluster, rejoins the cluster, or calls checkAdmitted for an ordinary restart. witnessed is the
// result of checkAdmitted, and is 0 in the other cases.
func (c *Cluster) enter(ctx context.Context) (witnessed uint64, err error) {
	switch id := c.identity(); {
	case id.Cluster == 0:
		return 0, c.bootstrap(ctx)
	case id.Replaces != 0, rejoinRequested(c.cfg.Dir) && len(id.Others) > 0:
		return 0, c.rejoin(ctx)
	case len(id.Others) > 0 && !c.store.HasLog():
		return 0, c.rejoinWithoutLog(ctx)
	}
	return c.checkAdmitted(ctx)
}

func (c *Cluster) isOnlyVoter() bool {
	m := c.store.Member()
	return m.Err() == nil && slices.Equal(m.Status().Voters, []uint64{uint64(c.identity().Member)})
}

// Store returns the replicated store. Cluster.Close closes the store.
func (c *Cluster) Store() *replicated.KV { return c.store }

// Reload reads the cluster's secret file again.
func (c *Cluster) Reload() error { return c.secrets.Reload() }

// IsSecretReplaced reports whether the cluster's secret file has none of the secrets in use.
func (c *Cluster) IsSecretReplaced() bool { return c.secrets.IsReplaced() }

// Close transfers the leadership if this member has it, and stops the member.
func (c *Cluster) Close() {
	if isClosed(c.ready) {
		c.resign()
	}
	c.stop()
}

// stop stops the member without notifying the other members.
func (c *Cluster) stop() {
	c.cancel()
	c.server.Close()
	c.store.Close()
	c.network.Close()
	c.tasks.Wait()
	c.client.Close()
	c.prober.Close()
}

// Receive implements peers.Receiver.
func (c *Cluster) Receive(msg *pb.Message) {
	// Drop the message if the store has not started; Raft resends lost messages. Also drop it if it
	// is addressed to another ID: after a rejoin, an existing stream can still carry messages for
	// this member's previous ID.
	if isClosed(c.ready) && ID(msg.GetTo()) == c.identity().Member {
		c.store.Member().Receive(msg)
	}
}

// InstallSnapshotPart implements peers.Receiver.
func (c *Cluster) InstallSnapshotPart(ctx context.Context, p consensus.SnapshotPart) error {
	if !isClosed(c.ready) {
		return errStarting
	}
	return c.store.Member().InstallSnapshotPart(ctx, p)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
