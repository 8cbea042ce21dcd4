package elliptics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/unixsock"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Config describes a cluster and how to talk to it. Only Remotes is required.
type Config struct {
	// Remotes are some of the cluster's nodes, as host:port:family (family 2 is IPv4, 10 is IPv6),
	// or unix:PATH for an embedded node's socket on this machine. The client discovers further
	// nodes by asking the listed ones. A dnet_ioserv reports all servers of its cluster, and an
	// embedded node reports the peers in its configuration.
	Remotes []string
	// WaitTimeout is how long a request may make no progress. Progress means that bytes of the
	// request, of its reply, or of those queued before it are sent or received. Default 5 s.
	WaitTimeout time.Duration
	// CheckTimeout is the interval between connection checks and between refreshes of the list of
	// nodes. Default 20 s. An unreachable node is dialed about every second, or every CheckTimeout
	// if that is shorter.
	CheckTimeout time.Duration
	// Connections is the number of connections to each node. All requests for one key use the same
	// connection while it lasts, so that a server executes them in order. Default 2.
	Connections int
	// MaxReply bounds the payload of a reply, in bytes; larger replies fail with ErrTooLarge.
	// Default 64 MiB.
	MaxReply int64
	// MaxQueued bounds the bytes of unanswered requests on each connection; further requests wait.
	// Default 64 MiB.
	MaxQueued int64
	// KnownOnly disables discovery: the client connects to Remotes only.
	KnownOnly bool
	// Dial opens connections; network is tcp4, tcp6 or unix. Default: the operating system's
	// sockets.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Logger receives a warning for each unreachable node, and details at LevelConnections,
	// LevelFailures, and LevelRequests. Default: nothing is logged.
	Logger *slog.Logger
}

func (c *Config) fill() error {
	if len(c.Remotes) == 0 {
		return errors.New("no remotes: at least one host:port:family or unix:PATH is needed")
	}
	if c.WaitTimeout < 0 || c.CheckTimeout < 0 || c.Connections < 0 || c.MaxReply < 0 || c.MaxQueued < 0 {
		return errors.New("a time-out or a limit is negative")
	}
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&c.WaitTimeout, 5*time.Second)
	def(&c.CheckTimeout, 20*time.Second)
	if c.Connections == 0 {
		c.Connections = 2
	}
	if c.MaxReply == 0 {
		c.MaxReply = 64 << 20
	}
	if c.MaxQueued == 0 {
		c.MaxQueued = 64 << 20
	}
	if c.Dial == nil {
		d := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 10 * time.Second, Count: 3}}
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if network == "unix" {
				return unixsock.Dial(ctx, address)
			}
			return d.DialContext(ctx, network, address)
		}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Client holds the connections to a cluster and the routing table. It is safe for concurrent use;
// one per process is enough.
type Client struct {
	cfg    Config
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	trans  atomic.Uint64
	routes atomic.Pointer[routeTable]
	calls  sync.Pool // unused *call values, for reuse by later requests

	mu      sync.Mutex // guards the fields below and the state of each remote; locked before conn.mu
	remotes []*remote
	listed  bool          // whether the client has tried to read a route list
	changed chan struct{} // closed and replaced when a remote's state changes
}

// New validates the configuration and starts to connect in the background. An unreachable server is
// not an error: the client keeps trying, and requests fail with ErrNoRoute until it connects. Call
// Settle before the first request.
func New(cfg Config) (*Client, error) {
	if err := cfg.fill(); err != nil {
		return nil, fmt.Errorf("elliptics: %w", err)
	}
	cfg.Remotes = slices.Clone(cfg.Remotes)
	c := &Client{cfg: cfg, changed: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.routes.Store(newRouteTable(nil))
	var list []wire.Remote
	for _, s := range cfg.Remotes {
		r, err := wire.ParseRemote(s)
		if err != nil {
			c.cancel()
			return nil, fmt.Errorf("elliptics: %w", err)
		}
		if !slices.Contains(list, r) {
			list = append(list, r)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range list {
		c.addRemote(r, true)
	}
	return c, nil
}

// Close closes all connections; requests in flight fail with ErrConnectionReset.
func (c *Client) Close() error {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.wg.Wait()
	return nil
}

// spawn runs f in a background goroutine. If the client is closed, f is not run.
func (c *Client) spawn(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() == nil {
		c.wg.Go(f)
	}
}

// Wait blocks until at least one node is connected and has announced its backends. If ctx ends
// before that, the error says why each remote is not connected.
//
// If groups are passed, Wait also waits until each of them has a backend. It stops waiting for the
// groups once every known node has been tried, and an unreachable group is not an error.
//
// When Wait returns, the client may still be connecting to other nodes. A write can then fail in a
// group that was not passed to Wait. In a group with several nodes, the write can also go to the
// wrong node. To avoid both, call Settle instead of Wait before the first write.
func (c *Client) Wait(ctx context.Context, groups ...uint32) error {
	for {
		c.mu.Lock()
		changed := c.changed
		up, done := c.reached(groups)
		c.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
			return ErrClosed
		case <-ctx.Done():
			if up {
				return nil
			}
			return c.unreachable()
		}
	}
}

// Settle waits until the client has tried to connect to every known node, whether configured in
// Config.Remotes or discovered, so that the routing table is as complete as it can be. The method
// Remotes then reports which nodes are unreachable. While all nodes are unreachable, Settle keeps
// waiting, like Wait. When ctx ends, its error gives the reason for each node.
func (c *Client) Settle(ctx context.Context) error { return c.Wait(ctx, noGroup) }

// noGroup is a group number that no node can have. Wait never finds a backend for it, so Wait(ctx,
// noGroup) blocks until the client has tried to connect to every known node.
const noGroup = 0

// reached evaluates the conditions that Wait is waiting for. The result up is true if at least one
// node is connected, and done is true if Wait can return. The caller must hold c.mu.
func (c *Client) reached(groups []uint32) (up, done bool) {
	untried := !c.listed && !c.cfg.KnownOnly
	for _, r := range c.remotes {
		up = up || r.up > 0
		untried = untried || r.up == 0 && r.lastErr == nil
	}
	table := c.routes.Load()
	missing := slices.ContainsFunc(groups, func(g uint32) bool { return len(table.groups[g]) == 0 })
	return up, up && (!missing || !untried)
}

// unreachable returns an error that says, for each remote, why the client is not connected to that
// remote.
func (c *Client) unreachable() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var failed []string
	for _, r := range c.remotes {
		why := "not connected yet"
		if r.lastErr != nil {
			why = r.lastErr.Error()
		}
		failed = append(failed, r.name.String()+": "+why)
	}
	return fmt.Errorf("elliptics: no node can be reached: %s: %w", strings.Join(failed, "; "), ErrNoRoute)
}

// RemoteStatus describes a node and its connections.
type RemoteStatus struct {
	Address     string       // host:port:family or unix:PATH, as dialed
	Configured  bool         // true if the node is in Config.Remotes, false if it was discovered
	Connections int          // number of established connections
	Connects    uint64       // how often the node was connected after having no connection, including the first time
	Version     wire.Version // the protocol version; zero if never connected
	IndexShards int          // the number of shards of each secondary index; 0 if the node has no indexes
	Backends    []wire.BackendIDs
	Err         error // why the last attempt to connect failed; nil while connected
	Stats       RequestStats
}

// Remotes returns the state of each known node.
func (c *Client) Remotes() []RemoteStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := make([]RemoteStatus, 0, len(c.remotes))
	for _, r := range c.remotes {
		s := RemoteStatus{
			Address: r.name.String(), Configured: r.configured, Connections: r.up, Connects: r.connects,
			Version: r.handshake.Version, IndexShards: int(r.handshake.IndexShards), Err: r.lastErr, Stats: r.stats.snapshot(),
		}
		for _, b := range r.backends {
			s.Backends = append(s.Backends, b)
		}
		slices.SortFunc(s.Backends, func(a, b wire.BackendIDs) int { return int(a.Backend) - int(b.Backend) })
		list = append(list, s)
	}
	return list
}

// OnThisMachine reports whether the connected node with the given RemoteStatus.Address runs on this
// machine. If so, the file path that Lookup returns may be readable locally.
func (c *Client) OnThisMachine(address string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.remotes {
		if r.name.String() == address {
			return r.onThisMachine()
		}
	}
	return false
}

// addRemote adds a node and starts to connect to it. Called with c.mu held.
func (c *Client) addRemote(name wire.Remote, configured bool) *remote {
	r := &remote{client: c, name: name, configured: configured, conns: make([]atomic.Pointer[conn], c.cfg.Connections)}
	r.ctx, r.cancel = context.WithCancel(c.ctx)
	c.remotes = append(c.remotes, r)
	for slot := range r.conns {
		c.wg.Go(func() { r.stayConnected(slot) })
	}
	c.wg.Go(r.watch)
	return r
}

// nextChange returns a channel that is closed when a remote's state changes.
func (c *Client) nextChange() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// update rebuilds the routing table and wakes all waiters after a remote's state has changed.
// Called with c.mu held.
func (c *Client) update() {
	up := make([]*remote, 0, len(c.remotes))
	for _, r := range c.remotes {
		if r.up > 0 {
			up = append(up, r)
		}
	}
	c.routes.Store(newRouteTable(up))
	close(c.changed)
	c.changed = make(chan struct{})
}
