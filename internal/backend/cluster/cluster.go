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
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/replicated"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
)

// DefaultPort is the port on which machines answer each other.
const DefaultPort = "5010"

// Config says with whom a machine is in a cluster.
type Config struct {
	// Names are those of some machines, this one among them, as host or host:port. A machine
	// that belongs to a cluster asks them first, and then follows what is stored in the cluster.
	Names []string
	// Secret is the file with the secret that all machines share.
	Secret string
	// Listen is the address for other machines; default: the port of Names, on every address.
	Listen string
	// Dir is the data directory, and Group the group in it that becomes that of the cluster.
	Dir    string
	Group  uint32
	Local  local.Options
	Logger *slog.Logger
	// Waits, if not nil, is called now and then while the start waits for other machines.
	Waits func()

	// For tests:
	now    func() time.Time
	notice time.Duration // instead of leaveNotice
}

// Cluster is this machine's part of a cluster.
type Cluster struct {
	cfg      Config
	log      *slog.Logger
	process  uint64 // random
	keys     *peers.Secrets
	client   *peers.Client
	network  *peers.Network
	server   *peers.Server
	ready    chan struct{} // closed when store has started
	store    *replicated.Store
	hello    atomic.Pointer[hello]
	settings atomic.Pointer[map[string]string]
	life     context.Context
	end      context.CancelFunc
	all      sync.WaitGroup

	mu     sync.Mutex
	own    identity
	seen   map[ID]seen // processes of other machines
	roster roster      // the newest that is known here
	waits  waits
	clock  time.Duration // by which it is ahead, if that is too much
	// leaving has the members that leave, and when this machine learned of it.
	leaving map[ID]time.Time

	watched atomic.Pointer[Status]
	started time.Time
}

// seen is the newest process of a machine.
type seen struct{ start, process uint64 }

const (
	askTimeout = 3 * time.Second
	askAgain   = 300 * time.Millisecond
)

// Check returns an error if Open could not do anything with the names or the secret.
func Check(names []string, secret string) error {
	if _, err := addresses(names); err != nil {
		return err
	}
	_, err := peers.ReadSecrets(secret)
	return err
}

// Open makes the machine a member of a cluster: it forms one, joins one, or goes on in its own. It returns
// when the cluster takes requests, or ctx ends. Close must be called before the node's.
func Open(ctx context.Context, n *node.Node, cfg Config) (*Cluster, error) {
	c := &Cluster{cfg: cfg, log: cfg.Logger, process: rand.Uint64(), seen: map[ID]seen{}, ready: make(chan struct{}), started: time.Now()}
	c.waits.next = c.started.Add(sayAfter)
	if c.cfg.now == nil {
		c.cfg.now = time.Now
	}
	c.cfg.notice = cmp.Or(c.cfg.notice, leaveNotice)
	names, err := addresses(cfg.Names)
	if err != nil {
		return nil, err
	}
	if c.keys, err = peers.ReadSecrets(cfg.Secret); err != nil {
		return nil, err
	}
	if w := c.keys.Warning(); w != "" {
		c.log.Warn(w)
	}
	if c.own, err = loadIdentity(cfg.Dir); err != nil {
		return nil, err
	}
	listen := cfg.Listen
	if listen == "" {
		_, port, _ := net.SplitHostPort(names[0])
		listen = ":" + port
	}
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return nil, fmt.Errorf("cannot listen for the other machines of the cluster: %w; stop what uses the port, or give all machines another one, as in one:5011,two:5011", err)
	}
	c.own.Address, c.own.Secret = l.Addr().String(), absolute(cfg.Secret)
	if err := c.own.start(cfg.Dir); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	c.life, c.end = context.WithCancel(context.Background())
	c.client = peers.NewClient(c.keys, c.greeting)
	c.network = peers.NewNetwork(c.client)
	mux := http.NewServeMux()
	c.handle(mux)
	c.server = &peers.Server{Secrets: c.keys, Self: c.greeting, Admit: c.admit, Handler: mux, Log: c.log}
	// What a command stored here while the machine waits for others would be lost when it joins them.
	if c.store, err = replicated.New(n, cfg.Group, cfg.Local); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	hasImages := false
	if c.own.Cluster == 0 {
		if hasImages, err = hasContent(ctx, n, cfg.Group); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	slices.Sort(names)
	c.hello.Store(&hello{Member: c.own.Member, Cluster: c.own.Cluster, HasImages: hasImages, Names: names})
	c.all.Go(func() { _ = c.server.Serve(l) })
	if err := c.enter(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// addresses adds the default port to names without one.
func addresses(names []string) (list []string, err error) {
	for _, name := range names {
		host, port, err := net.SplitHostPort(strings.TrimSpace(name))
		if err != nil {
			host, port = strings.Trim(strings.TrimSpace(name), "[]"), DefaultPort
		}
		_, noPort := strconv.ParseUint(port, 10, 16)
		_, noAddress := netip.ParseAddr(host)
		if host == "" || noPort != nil || strings.ContainsAny(host, "/@ ") || strings.Contains(host, ":") && noAddress != nil {
			return nil, fmt.Errorf("%q is no machine of a cluster; expected a name, as in one or one.example.org:%s", name, DefaultPort)
		}
		list = append(list, net.JoinHostPort(host, port))
	}
	if len(list) == 0 {
		return nil, errors.New("a cluster needs the name of at least this machine")
	}
	slices.Sort(list)
	return slices.Compact(list), nil
}

// enter gets the machine into a cluster, and waits until that takes requests.
func (c *Cluster) enter(ctx context.Context) error {
	if err := c.refused(ctx); err != nil {
		return err
	}
	for c.hello.Load().Cluster == 0 {
		_ = c.keys.Reload() // somebody may have copied the right one meanwhile
		own := c.hello.Load()
		answers := c.askAll(ctx, own.Names)
		d := decide(*own, answers)
		switch {
		case d.refuse != "":
			return errors.New(d.refuse)
		case d.form:
			if err := c.belong(newID(), true); err != nil {
				return err
			}
			c.log.Info("this machine forms a cluster")
			continue
		case d.join != "":
			err := c.join(ctx, d.join, answers)
			var refused *peers.ResponseError
			if errors.As(err, &refused) && refused.Status == http.StatusForbidden {
				return err
			}
			if err == nil {
				continue
			}
			d.wait = shown(d.join) + " to take this machine into its cluster (" + reason(err) + ")"
		}
		c.await(d.wait)
		if err := pause(ctx, askAgain); err != nil {
			return err
		}
	}
	var voters []uint64
	if c.own.Founder {
		voters = []uint64{uint64(c.own.Member)}
	}
	err := c.store.Start(replicated.Config{
		ID: uint64(c.own.Member), Voters: voters, Founder: c.own.Founder, Peers: transport{c.network}, Logger: c.log,
		OnlyMember: func() bool { return IsOnlyMember(c.cfg.Dir) },
	})
	if err != nil {
		return err
	}
	renamed := make(chan struct{})
	c.all.Go(func() {
		defer close(renamed)
		c.rename()
	})
	// A machine alone has its name before another one asks for the place of the one that had it. With others,
	// that needs them. A start may take a moment to find in the log that there are some.
	for alone := true; alone; alone = alone && slices.Equal(c.store.Member().Status().Voters, []uint64{uint64(c.own.Member)}) {
		select {
		case <-renamed:
			alone = false
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	close(c.ready)
	c.all.Go(c.follow)
	c.all.Go(c.lead)
	c.all.Go(c.watchClock)
	if err := c.awaitFormed(ctx); err != nil {
		return err
	}
	c.all.Go(c.watch)
	return nil
}

// refused returns why other machines want nothing of this one, if none of its own cluster answers: it was
// removed, or they belong to another one.
func (c *Cluster) refused(ctx context.Context) (err error) {
	own := c.hello.Load()
	if own.Cluster == 0 {
		return nil
	}
	for _, a := range c.askAll(ctx, own.Names) {
		var refusal *peers.ResponseError
		switch {
		case a.err == nil && a.hello.Member != own.Member:
			return nil
		case errors.As(a.err, &refusal) && refusal.Status == http.StatusForbidden:
			err = a.err
		}
	}
	return err
}

// belong makes the machine part of a cluster, for good.
func (c *Cluster) belong(cluster ID, founder bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.own.Cluster, c.own.Founder = cluster, founder
	if err := c.own.save(c.cfg.Dir); err != nil {
		return err
	}
	h := *c.hello.Load()
	h.Cluster = cluster
	c.hello.Store(&h)
	return nil
}

// awaitFormed waits until all machines of the list have joined. Later, a member does not wait for the others.
func (c *Cluster) awaitFormed(ctx context.Context) error {
	for !c.known().Formed {
		c.await(c.missing())
		if err := pause(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	c.await("")
	return nil
}

// missing names the machines of the list that have not joined yet.
func (c *Cluster) missing() string {
	r := c.known()
	var names []string
	for _, name := range c.hello.Load().Names {
		if r.named(name) == nil {
			names = append(names, shown(name))
		}
	}
	return strings.Join(names, ", ")
}

// known returns the newest roster that is known here.
func (c *Cluster) known() roster {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.roster
}

// Store returns the store of the cluster, which ends with it.
func (c *Cluster) Store() *replicated.Store { return c.store }

// Reload reads the file with the secret again.
func (c *Cluster) Reload() error { return c.keys.Reload() }

// Close leaves the work to the others, and ends this machine's part.
func (c *Cluster) Close() {
	select {
	case <-c.ready:
		c.handOver()
	default:
	}
	c.end()
	c.server.Close()
	c.store.Close()
	c.network.Close()
	c.all.Wait()
	c.client.Close()
}

// handOver makes another machine the leader, so that nobody has to wait for an election.
func (c *Cluster) handOver() {
	m := c.store.Member()
	ctx, cancel := context.WithTimeout(c.life, time.Second)
	defer cancel()
	for s := m.Status(); s.IsLeader && len(s.Voters) > 1 && m.Err() == nil && ctx.Err() == nil; s = m.Status() {
		to := s.Voters[rand.IntN(len(s.Voters))]
		if to == uint64(c.own.Member) || c.network.Err(to) != nil {
			_ = pause(ctx, time.Millisecond)
			continue
		}
		_ = m.Do(ctx, func(m *consensus.Member) error { m.TransferLeadership(to); return nil })
		_ = pause(ctx, 100*time.Millisecond)
	}
}

func pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// greeting is what this process says of itself with each request.
func (c *Cluster) greeting() peers.Greeting {
	h := c.hello.Load()
	return peers.Greeting{Format: 1, Cluster: uint64(h.Cluster), Member: uint64(h.Member), Start: c.own.Starts, Process: c.process}
}

var errRemoved = errors.New("has removed this machine from its cluster; empty the data directory to join as a new one")

// admit refuses machines of other clusters, those that were removed, and those that have forgotten
// something, as after a restored backup.
func (c *Cluster) admit(g peers.Greeting) error {
	if own := c.hello.Load().Cluster; own != 0 && g.Cluster != 0 && g.Cluster != uint64(own) {
		return fmt.Errorf("belongs to the cluster %s, and this machine to %s; to join one to the other, empty the data directory whose images you do not need", own, ID(g.Cluster))
	}
	if g.Member == 0 || g.Process == c.process { // a command, or this process
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.roster.Removed, ID(g.Member)) {
		return errRemoved
	}
	last := c.seen[ID(g.Member)]
	switch {
	case g.Start < last.start, g.Start == last.start && g.Process != last.process:
		return errors.New("has seen a newer process of this machine: the data directory is a copy or a backup; empty it to join as a new machine")
	case g.Start > last.start:
		c.seen[ID(g.Member)] = seen{g.Start, g.Process}
	}
	return nil
}

// Receive implements peers.Receiver.
func (c *Cluster) Receive(msg *pb.Message) {
	select {
	case <-c.ready:
		c.store.Member().Receive(msg)
	default: // it comes again
	}
}

// InstallSnapshotPart implements peers.Receiver.
func (c *Cluster) InstallSnapshotPart(ctx context.Context, p consensus.SnapshotPart) error {
	select {
	case <-c.ready:
		return c.store.Member().InstallSnapshotPart(ctx, p)
	default:
		return errStarting
	}
}

var errStarting = errors.New("is still starting")
