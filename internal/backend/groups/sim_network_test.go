package groups_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// dice is a seeded source of random numbers that is safe for concurrent use.
type dice struct {
	mu     sync.Mutex
	source *rand.Rand
}

func (d *dice) below(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.source.IntN(n)
}

func (d *dice) oneIn(n int) bool { return d.below(n) == 0 }

func (d *dice) upTo(limit time.Duration) time.Duration {
	return time.Duration(d.below(int(limit/time.Microsecond))) * time.Microsecond
}

// network connects clients to the real nodes of one group in memory, inside a synctest bubble.
type network struct {
	dice
	t            *testing.T
	nodes        []*node.Node
	checkTimeout time.Duration // of the clients; 0 selects the default
	faulty       atomic.Bool   // whether single requests fail, and processes pause
	// garbled is a text that the network corrupts in every request. A log entry with that name is
	// lost, because it fails its checksum.
	garbled string
}

func newNetwork(t *testing.T, seed uint64, nodes int) *network {
	n := &network{t: t, dice: dice{source: rand.New(rand.NewPCG(seed, 0))}}
	for i := range nodes {
		dir := t.TempDir()
		id := wire.ID{byte(i * 256 / nodes), 1}
		require.NoError(t, os.WriteFile(filepath.Join(dir, "ids"), id[:], 0o600))
		opened, err := node.Open(node.Config{
			Backends: []node.Backend{{Group: 1, Dir: dir}}, Sync: node.SyncNone, MinFree: 1, Intercept: n.requestFault,
		})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, opened.Close()) })
		n.nodes = append(n.nodes, opened)
	}
	return n
}

// reliableTrace is the trace ID of requests that get no faults.
const reliableTrace = 1

func (n *network) requestFault(h wire.Header) node.Fault {
	isExempt := h.TraceID == reliableTrace || h.Command == wire.CmdBackendStatus
	if isExempt || !n.faulty.Load() || !n.oneIn(50) {
		return node.Fault{}
	}
	faults := []node.Fault{{Delay: n.upTo(10 * time.Second)}, {Drop: true}, {DropAnswer: true}, {Status: wire.ErrAgain}}
	return faults[n.below(len(faults))]
}

// connect returns a client that reaches node i over links[i].
func (n *network) connect(links []link) *elliptics.Client {
	var remotes []string
	index := make(map[string]int)
	for i := range n.nodes {
		address := fmt.Sprint("127.0.0.1:", 1+i)
		index[address] = i
		remotes = append(remotes, address+":2")
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		target, l := n.nodes[index[address]], &links[index[address]]
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.state != linkUp {
			return nil, syscall.ECONNREFUSED
		}
		conn, err := target.Dial(ctx, network, target.Addr().String())
		if err != nil {
			return nil, err
		}
		l.conn = &linkConn{Conn: conn, network: n}
		return l.conn, nil
	}
	client, err := elliptics.New(elliptics.Config{Remotes: remotes, Dial: dial, KnownOnly: true, Connections: 1, CheckTimeout: n.checkTimeout})
	require.NoError(n.t, err)
	return client
}

type linkState string

const (
	linkUp     linkState = ""
	linkCut    linkState = "cut"    // the connection is closed
	linkSilent linkState = "silent" // requests vanish until the client gives up
)

// link is the path from one client to one node.
type link struct {
	mu    sync.Mutex
	state linkState
	conn  *linkConn
}

func (l *link) set(state linkState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state = state
	switch {
	case l.conn == nil:
	case state == linkCut:
		l.conn.Close()
	case state == linkSilent:
		l.conn.silent.Store(true)
	}
}

type linkConn struct {
	net.Conn
	network *network
	silent  atomic.Bool
}

func (c *linkConn) Write(b []byte) (int, error) {
	time.Sleep(c.network.upTo(20 * time.Millisecond))
	if c.silent.Load() {
		return len(b), nil
	}
	if text := []byte(c.network.garbled); len(text) > 0 {
		b = bytes.ReplaceAll(b, text, bytes.ToUpper(text))
	}
	return c.Conn.Write(b)
}
