// Package ellipticstest runs clusters of embedded nodes for tests: on loopback ports, with data in
// a temporary directory, and with fault injection for each kind of request.
//
//	c := ellipticstest.Start(t, 1, 2, 3) // a node for each of three groups
//	client, err := elliptics.New(elliptics.Config{Remotes: c.Remotes()})
//	c.Stop(0)                            // node 0 goes away
//	c.Fail(1, wire.CmdWrite, 1, node.Fault{DropAnswer: true})
//	c.Restart(0)                         // back on the same port with the same data
//
// The nodes do not sync to disk: data survives Stop and Restart, but not a crash of the machine.
// Nodes of the same group own equal shares of its keys. The nodes have no peers, so clients need
// the addresses of all of them.
package ellipticstest

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// Cluster is a set of nodes. Its methods are safe for concurrent use and fail the test on errors.
type Cluster struct {
	t       testing.TB
	members []*member
}

// member is one node, running or stopped.
type member struct {
	dir    string
	groups []uint32
	// listen is the node's TCP address. The port is reserved for the whole test, so that no other
	// test takes it while the node is stopped.
	listen string
	log    *slog.Logger

	mu     sync.Mutex
	remote string
	node   *node.Node // nil if stopped

	injector injector
}

// Start runs one node per group (default: a node for group 1) and stops all of them at the end of
// the test.
func Start(t testing.TB, groups ...uint32) *Cluster {
	t.Helper()
	if len(groups) == 0 {
		groups = []uint32{1}
	}
	perNode := make([][]uint32, len(groups))
	for i, g := range groups {
		perNode[i] = []uint32{g}
	}
	return StartNodes(t, perNode...)
}

// StartNodes is like Start, but a node can have several groups. It runs one node for each list of
// groups.
func StartNodes(t testing.TB, groups ...[]uint32) *Cluster {
	t.Helper()
	c := &Cluster{t: t}
	dir := t.TempDir()
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	for i, g := range groups {
		c.members = append(c.members, &member{
			dir:    filepath.Join(dir, fmt.Sprintf("node-%d", i)),
			groups: g,
			listen: porttest.Address(t),
			log:    log.With("node", i),
		})
	}
	for i := range c.members {
		c.assignIDs(i)
	}
	t.Cleanup(func() {
		for i := range c.members {
			c.Stop(i)
		}
	})
	for i := range c.members {
		c.Restart(i)
	}
	return c
}

// assignIDs sets the ring IDs of node i so that, in each of its groups, all nodes own an equal
// share of the keys. With the random IDs that nodes choose by default, one node could own almost no
// keys.
func (c *Cluster) assignIDs(i int) {
	c.t.Helper()
	for _, group := range c.members[i].groups {
		at, of := 0, 0
		for j, m := range c.members {
			if slices.Contains(m.groups, group) {
				of++
				if j < i {
					at++
				}
			}
		}
		if of == 1 {
			continue
		}
		var id wire.ID
		id[0] = byte(at * 256 / of)
		id[1], id[2] = byte(at>>8), byte(at) // keeps the IDs distinct when several nodes have the same first byte
		dir := filepath.Join(c.members[i].dir, fmt.Sprint("group-", group))
		err := os.MkdirAll(dir, 0o700)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, "ids"), id[:], 0o600)
		}
		if err != nil {
			c.t.Fatalf("ellipticstest: ids of node %d: %v", i, err)
		}
	}
}

// Len returns the number of nodes.
func (c *Cluster) Len() int { return len(c.members) }

// Remotes returns the addresses of all nodes, running or not, as `host:port:family`.
func (c *Cluster) Remotes() []string {
	remotes := make([]string, len(c.members))
	for i := range c.members {
		remotes[i] = c.Remote(i)
	}
	return remotes
}

// Remote returns the address of node i.
func (c *Cluster) Remote(i int) string {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.remote
}

// Node returns node i, or nil while it is stopped.
func (c *Cluster) Node(i int) *node.Node {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.node
}

// Stop closes node i and all connections to it. It does nothing if the node is stopped.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.node == nil {
		return
	}
	if err := m.node.Close(); err != nil {
		c.t.Errorf("ellipticstest: node %d: %v", i, err)
	}
	m.node = nil
}

// restartTimeout bounds how long Restart waits for the node's port to become free. The port can
// stay in use briefly after Stop, because a child process that the test is starting holds a copy of
// the old listener between fork and exec.
const restartTimeout = 10 * time.Second

// Restart stops node i, if it is running, and starts it with the same data on the same port. Faults
// and request counts are kept.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.Stop(i)
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	var err error
	for end := time.Now().Add(restartTimeout); ; time.Sleep(10 * time.Millisecond) {
		m.node, err = node.OpenDir(m.dir, m.groups, node.Config{
			Listen:    m.listen,
			Sync:      node.SyncNone,
			MinFree:   1, // reserve no disk space, because tests run many nodes and do not fill the disk
			Logger:    m.log,
			Intercept: m.injector.intercept,
		})
		if err == nil {
			break
		}
		if !errors.Is(err, syscall.EADDRINUSE) || time.Now().After(end) {
			c.t.Fatalf("ellipticstest: cannot start node %d: %v", i, err)
		}
	}
	m.remote = m.node.Remote()
}

// Fail injects a fault into the next n requests with command cmd that node i receives. If cmd is
// AnyCommand, every command matches. If n is negative, the fault applies to all matching requests.
// If several faults match a request, the oldest applies.
func (c *Cluster) Fail(i int, cmd wire.Command, n int, f node.Fault) *Failure {
	return c.FailIf(i, n, f, func(h wire.Header) bool { return cmd == AnyCommand || h.Command == cmd })
}

// FailIf is like Fail, but applies only to requests for which the function match returns true. The
// node calls that function from several goroutines.
func (c *Cluster) FailIf(i, n int, f node.Fault, match func(wire.Header) bool) *Failure {
	return c.members[i].injector.add(n, f, match)
}

// Requests returns the number of requests with command cmd that node i has received since the
// cluster was started. If cmd is AnyCommand, it counts all requests.
func (c *Cluster) Requests(i int, cmd wire.Command) int {
	return c.members[i].injector.count(cmd)
}
