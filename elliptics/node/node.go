package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/unixsock"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// Node is a running server. It is safe for concurrent use.
type Node struct {
	link // gives the registry's storage code access to internal operations; see package nodelink

	cfg      Config
	log      *slog.Logger
	failures rate.Sometimes // rate-limits the logging of failed requests
	// addr is the address that the node advertises to clients. It is zero if the node listens on
	// all addresses, in which case each client is told the address that it has dialed.
	addr     wire.Addr
	listener net.Listener       // the TCP listener, or nil
	socket   *unixsock.Listener // the Unix socket listener, or nil
	dir      *dataDir           // the locked data directory; nil if the node was started with Open instead of OpenDir

	peerAddrs atomic.Pointer[[]wire.Addr] // resolved addresses of Config.Peers
	backends  []*backend                  // in the order of the configuration
	ring      atomic.Pointer[ring]

	readOnly atomic.Bool // set for the whole node by the STATUS command

	onCorrupt  atomic.Pointer[func(wire.ID)]
	classifier atomic.Pointer[engine.Classifier] // nil if all data counts as content
	volatile   volatileRecords
	writes     loop.Signal // shared by the stores of all backends

	internal, external *budgets // payload memory for in-process clients and for external clients
	// tables is the memory budget for rewriting secondary-index tables. A rewrite blocks other
	// changes, so it must not have to wait for payload memory, which clients may be holding.
	tables       *memory
	internalLane lane // buffers for long in-process reads
	externalLane lane // buffers for long reads of external clients
	disk         chan struct{}
	cpuSlots     chan struct{} // semaphore for CPU-heavy external requests; see request.acquireSlot
	ownRequest   atomic.Int64  // time of the last in-process request, as returned by the function clock
	// owedRest is the time, in nanoseconds, that external requests still have to sleep to give
	// priority to in-process requests. See yieldToOwn.
	owedRest atomic.Int64
	stats    *stats
	started  time.Time

	idle   chan func()  // passes a function to an idle goroutine, which waits in Node.work
	idlers atomic.Int32 // number of idle goroutines

	own      *conn         // pseudo-connection for in-process calls; see records.go
	ownCalls chan struct{} // semaphore that limits blocking in-process calls to maxOwnCalls

	// ctx is the context of engine operations. It is canceled during the shutdown, once the running
	// requests have finished or the node has stopped waiting for them. The channel stopping is
	// closed earlier, as soon as the shutdown begins.
	ctx      context.Context
	cancel   context.CancelFunc
	stopping chan struct{}
	// opening is the context for opening a backend's store. It is canceled when the shutdown
	// begins.
	opening       context.Context
	cancelOpening context.CancelFunc

	mu            sync.Mutex
	conns         map[*conn]struct{}
	externalConns int // number of external connections
	closing       bool
	closed        chan struct{} // closed when the shutdown has finished and err is set
	err           error
	running       sync.WaitGroup // tracks the goroutines of listeners, connections, and background work
}

const (
	// maxConnections limits the external connections. At the limit, a new connection replaces a
	// connection that has never sent a packet. If there is no such connection, the new connection
	// is closed.
	maxConnections = 4096
	// maxDiskReads limits the number of concurrent disk reads, each of which occupies an operating
	// system thread.
	maxDiskReads = 64
	// defaultPort is the port that a node without any listener announces.
	defaultPort = 1025
)

// Open opens the backends, begins to listen, and serves until Close or Shutdown.
func Open(cfg Config) (*Node, error) {
	n, err := open(cfg)
	if err != nil {
		return nil, err
	}
	n.serve()
	return n, nil
}

// open is like Open, but does not start to serve.
func open(cfg Config) (*Node, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg,
		log: cfg.Logger,
		// Log the first 20 failures, and then one every ten seconds.
		failures: rate.Sometimes{First: 20, Interval: 10 * time.Second},
		internal: internalBudgets(cfg.MaxMemory),
		external: externalBudgets(cfg.MaxPeerMemory),
		tables:   newMemory(cfg.MaxMemory),
		disk:     make(chan struct{}, maxDiskReads),

		internalLane: newLane(2 * runtime.GOMAXPROCS(0)),
		externalLane: newLane(max(1, runtime.GOMAXPROCS(0)/2)),
		cpuSlots:     newCPUSlots(runtime.GOMAXPROCS(0)),

		stats:    newStats(),
		started:  time.Now(),
		idle:     make(chan func()),
		ownCalls: make(chan struct{}, maxOwnCalls),
		stopping: make(chan struct{}),
		closed:   make(chan struct{}),
		conns:    make(map[*conn]struct{}),
	}
	n.link = nodelink.NewLink(linkedNode{n})
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.opening, n.cancelOpening = context.WithCancel(context.Background())
	n.own = &conn{node: n, name: "inside", budgets: n.internal, reading: n.ctx, ctx: n.ctx}
	defer context.AfterFunc(cfg.Starting, n.cancelOpening)()
	n.peerAddrs.Store(new([]wire.Addr))
	for _, b := range cfg.Backends {
		n.backends = append(n.backends, newBackend(n, b))
	}
	for _, b := range n.backends {
		b.control.Lock() // if the engine reports damage, reopenDamaged must wait until b.open returns
		err := b.open()
		b.control.Unlock()
		if err != nil {
			return nil, errors.Join(err, n.closeBackends())
		}
	}
	n.updateRing()
	if err := n.listen(); err != nil {
		return nil, errors.Join(err, n.closeListeners(), n.closeBackends())
	}
	return n, nil
}

// Addr returns the TCP address that the node listens on. Without a TCP listener, it returns a
// placeholder that is meaningful only inside the process.
func (n *Node) Addr() netip.AddrPort {
	if n.listener != nil {
		return n.listener.Addr().(*net.TCPAddr).AddrPort()
	}
	ap, _ := n.addr.AddrPort()
	return ap
}

// Remote returns the address for elliptics.Config.Remotes: `host:port:family` for TCP, or
// `unix:PATH` if there is only a socket. A node that listens on all addresses returns its loopback
// address. A node without any listener returns an address that only Dial accepts.
func (n *Node) Remote() string { return n.remote().String() }

func (n *Node) remote() wire.Remote {
	if n.listener == nil && n.socket != nil {
		return wire.Remote{Family: wire.FamilyUnix, Path: n.socket.Addr().String()}
	}
	ap := n.Addr()
	if ap.Addr().IsUnspecified() {
		ap = netip.AddrPortFrom(loopback, ap.Port())
	}
	family := wire.FamilyIPv4
	if ap.Addr().Is6() {
		family = wire.FamilyIPv6
	}
	return wire.Remote{Host: ap.Addr().String(), Port: ap.Port(), Family: family}
}

// Dial opens an in-process connection to the node, without a socket. It can be used as
// elliptics.Config.Dial. It rejects any address but the node's own, so that a client never reaches
// the wrong node.
func (n *Node) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ownNetwork, own := n.remote().Dial()
	if address != own || (network == "unix") != (ownNetwork == "unix") {
		return nil, fmt.Errorf("dial %s: only the embedded node %s can be dialed", address, own)
	}
	client, nc := net.Pipe()
	addr := n.addr
	if addr.IsZero() {
		addr = wire.AddrFrom(netip.MustParseAddrPort(own))
	}
	if !n.addConn(nc, addr) {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: client.RemoteAddr(), Err: net.ErrClosed}
	}
	return client, nil
}

// Close stops the node immediately. It closes all connections, so running requests get no reply.
// Acknowledged writes are as durable as the sync mode promises. If Close is called again, it waits
// for the first call to finish.
func (n *Node) Close() error {
	gone, cancel := context.WithCancel(context.Background())
	cancel()
	return n.Shutdown(gone)
}

// Shutdown stops the node gracefully. It stops accepting connections and reading requests, answers
// the requests that it has read, and closes its backends. If ctx ends first, it continues like
// Close and returns the context's error.
func (n *Node) Shutdown(ctx context.Context) error {
	immediate := ctx.Err() != nil
	n.mu.Lock()
	if n.closing {
		n.mu.Unlock()
		<-n.closed
		return n.err
	}
	n.closing = true
	for c := range n.conns {
		c.stopReading()
	}
	n.mu.Unlock()
	close(n.stopping)
	n.cancelOpening()
	var timeoutErr error
	var errs []error
	errs = append(errs, n.closeListeners())

	drained := make(chan struct{})
	go func() {
		n.running.Wait()
		close(drained)
	}()
	select {
	case <-drained:
	case <-ctx.Done():
		if !immediate {
			timeoutErr = fmt.Errorf("node: closed connections with unanswered requests: %w", context.Cause(ctx))
		}
		n.cancel()
		n.mu.Lock()
		for c := range n.conns {
			c.out.abort(net.ErrClosed)
		}
		n.mu.Unlock()
		<-drained
	}
	n.cancel()
	errs = append(errs, n.closeBackends())
	if n.dir != nil {
		errs = append(errs, n.dir.close())
	}
	n.err = errors.Join(errs...)
	close(n.closed)
	return errors.Join(timeoutErr, n.err)
}

func (n *Node) closeBackends() error {
	var errs []error
	for _, b := range n.backends {
		// Take b.control to wait for a reopenDamaged that is in progress. If reopenDamaged is
		// called later, it sees that the node is shutting down, and does nothing.
		b.control.Lock()
		err := b.close()
		b.control.Unlock()
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
