package groups_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// diskNode is a node of group 1 with a fixed id and address, whose records can be wiped.
type diskNode struct {
	t       *testing.T
	dir     string
	id      byte // the first byte of the node's ring id
	address string
	remote  string
	node    *node.Node
}

func (n *diskNode) start() {
	dir := filepath.Join(n.dir, "group-1")
	require.NoError(n.t, os.MkdirAll(dir, 0o700))
	id := wire.ID{n.id, 1}
	require.NoError(n.t, os.WriteFile(filepath.Join(dir, "ids"), id[:], 0o600))
	started, err := node.OpenDir(n.dir, []uint32{1}, node.Config{Listen: n.address, Sync: node.SyncNone, MinFree: 1, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(n.t, err)
	n.node, n.remote = started, started.Remote()
}

func (n *diskNode) stop() {
	if n.node != nil {
		require.NoError(n.t, n.node.Close())
	}
	n.node = nil
}

// wipeFixture is group 1 of a store with three groups. The other groups are never contacted.
type wipeFixture struct {
	*fixture
	nodes []*diskNode
}

// startInSync creates a balanced group that is marked as in sync.
func startInSync(t *testing.T, nodes, running int) *wipeFixture {
	f := &wipeFixture{fixture: &fixture{T: t}}
	for i := range nodes {
		n := &diskNode{t: t, dir: filepath.Join(t.TempDir(), "data"), id: byte(i * 256 / nodes), address: porttest.Address(t)}
		n.start()
		t.Cleanup(n.stop)
		if i >= running {
			n.stop()
		}
		f.nodes = append(f.nodes, n)
	}
	f.restartRegistry(running)
	f.rebalance()
	f.markInSync()
	f.populate()
	return f
}

// restartRegistry replaces the store with a new store that has no cached state.
func (f *wipeFixture) restartRegistry(running int) {
	var remotes []string
	for _, n := range f.nodes {
		remotes = append(remotes, n.remote)
	}
	client, err := elliptics.New(elliptics.Config{Remotes: remotes, CheckTimeout: 50 * time.Millisecond, WaitTimeout: testTimeout, KnownOnly: true})
	require.NoError(f, err)
	f.Cleanup(func() { require.NoError(f, client.Close()) })
	f.client = client
	f.store = newStore(client, groups.Options{Groups: []uint32{1, 2, 3}, Namespace: "TEST", ContentRequests: 8, OtherRequests: 8})
	f.await(running)
}

// state returns the first sync state that the store reports without an error.
func (f *wipeFixture) state() (m kv.SyncState) {
	f.Helper()
	require.EventuallyWithT(f, func(t *assert.CollectT) {
		var err error
		m, err = f.store.SyncState(f.Context(), 1)
		assert.NoError(t, err)
	}, testTimeout, time.Millisecond)
	return m
}

func (f *wipeFixture) markInSync() {
	f.Helper()
	require.NoError(f, f.store.MarkInSync(f.Context(), 1, f.state().LostAt, 3))
	require.True(f, f.state().InSync)
}

// restart restarts a node, with or without its records. The store is not called while the node is
// down, so it does not see the outage.
func (f *wipeFixture) restart(i int, wipe bool) {
	running := len(f.client.Backends(1))
	f.nodes[i].stop()
	f.await(running - 1)
	if wipe {
		require.NoError(f, os.RemoveAll(f.nodes[i].dir))
	}
	f.nodes[i].start()
	f.await(running)
}

// direct returns a session that addresses one node, once that node answers.
func (f *wipeFixture) direct(i int) (s *elliptics.Session) {
	require.Eventually(f, func() bool {
		for _, ref := range f.client.Backends(1) {
			if ref.Remote == f.nodes[i].remote {
				s = f.client.NewSession(1).WithNamespace("TEST").WithBackend(ref)
				_, err := s.Lookup(f.Context(), s.Key("missing"))
				return errors.Is(err, wire.ErrNotFound)
			}
		}
		return false
	}, testTimeout, time.Millisecond)
	return s
}

// copyLog replaces the topology log of one node with entries from another node's log. It copies
// only the entries for which keep() returns true.
func (f *wipeFixture) copyLog(from, to int, keep func(name string) bool) {
	source, target := f.direct(from), f.direct(to)
	rec, err := source.Read(f.Context(), source.Key("routes:"), 0, 0)
	require.NoError(f, err)
	defer rec.Release()
	var log bytes.Buffer
	format.EachListEntry(rec.Data, func(e format.ListEntry, _ []byte) {
		if keep(e.Name) {
			log.Write(e.Append(nil))
		}
	})
	_, err = target.Write(f.Context(), target.Key("routes:"), elliptics.Write{Data: [][]byte{log.Bytes()}, UserFlags: format.FlagsRoutes, Flags: wire.IONoChecksum})
	require.NoError(f, err)
}

// removeMarkers removes the disk markers, so that the group looks as if a release without markers
// had written it.
func (f *wipeFixture) removeMarkers() {
	for i := range f.nodes {
		f.copyLog(i, i, func(name string) bool { return !strings.HasPrefix(name, "disk:") })
		s := f.direct(i)
		if _, err := s.Remove(f.Context(), s.Key("disk:")); !errors.Is(err, wire.ErrNotFound) {
			require.NoError(f, err)
		}
	}
}

func TestWipedNodeIsNotInSync(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for name, c := range map[string]struct {
		nodes int
		wipe  func(f *wipeFixture)
	}{
		"the only node returns at once": {1, func(f *wipeFixture) { f.restart(0, true) }},
		"one of two nodes":              {2, func(f *wipeFixture) { f.restart(0, true) }},
		"the registry starts afterwards": {2, func(f *wipeFixture) {
			f.restart(0, true)
			f.restartRegistry(2)
		}},
		"an older registry has copied the topology log to the node": {2, func(f *wipeFixture) {
			f.restart(0, true)
			f.copyLog(1, 0, func(string) bool { return true })
			f.restartRegistry(2)
		}},
		"an older registry wrote the store": {2, func(f *wipeFixture) {
			f.removeMarkers()
			f.restart(0, true)
			f.restartRegistry(2)
		}},
		"the node is wiped again during its backfill": {2, func(f *wipeFixture) {
			f.restart(0, true)
			first := f.state()
			f.restart(0, true)
			f.state()
			require.ErrorIs(f, f.store.MarkInSync(f.Context(), 1, first.LostAt, 3), kv.ErrStale)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startInSync(t, c.nodes, c.nodes)
			before := f.state()
			c.wipe(f)
			wiped := f.state()
			require.False(t, wiped.InSync)
			require.Greater(t, wiped.LostAt, before.LostAt)
			require.Equal(t, 3, wiped.GroupCount, "the store must not look new if every group loses a node")

			f.restartRegistry(c.nodes)
			require.Equal(t, wiped, f.state(), "the loss is recorded once, for all registries")
			f.markInSync()
			require.NoError(t, f.store.CheckBalanced(t.Context(), 1), "no record is misplaced, so no merge is needed")
			f.restartRegistry(c.nodes)
			require.True(t, f.state().InSync)
		})
	}
}

// The sync state of a reconnected node is unknown until the node's disk marker has been read.
func TestUnreadableNodeIsNotInSync(t *testing.T) {
	t.Parallel()
	f := startInSync(t, 2, 2)
	f.nodes[0].stop()
	f.await(1)
	require.NoError(t, os.RemoveAll(f.nodes[0].dir))
	n, err := node.OpenDir(f.nodes[0].dir, []uint32{1}, node.Config{
		Listen: f.nodes[0].address, Sync: node.SyncNone, MinFree: 1, Logger: slog.New(slog.DiscardHandler),
		Intercept: func(h wire.Header) node.Fault {
			if h.Command == wire.CmdRead {
				return node.Fault{Status: wire.ErrAgain}
			}
			return node.Fault{}
		},
	})
	require.NoError(t, err)
	f.nodes[0].node = n
	f.await(2)
	_, err = f.store.SyncState(t.Context(), 1)
	require.Error(t, err)
}

func TestRestartedOrJoinedNodeStaysInSync(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	f := startInSync(t, 3, 2)
	before := f.state()
	f.restart(0, false)
	require.Equal(t, before, f.state(), "after a restart")

	f.nodes[2].start()
	f.await(3)
	require.Equal(t, before, f.state(), "after a join")
	f.rebalance()
	require.Equal(t, before, f.state(), "after a merge")

	f.removeMarkers()
	f.restartRegistry(3)
	require.Equal(t, before, f.state(), "after an upgrade")

	// Nodes 2 and 1 leave one after the other, and both get the same position on the ring while
	// leaving.
	for i := 2; i > 0; i-- {
		remote := f.nodes[i].remote
		require.NoError(t, f.store.Leave(t.Context(), 1, remote))
		f.rebalance()
		require.NoError(t, f.store.FinishLeave(t.Context(), 1, remote, true))
		f.nodes[i].stop()
		f.await(i)
		require.Equal(t, before, f.state(), "after a departure")
	}
}

// A node accepts writes as soon as it has joined, even before the group is rebalanced. A wipe of
// that node must therefore be detected.
func TestJoinedNodeIsWiped(t *testing.T) {
	t.Parallel()
	f := startInSync(t, 2, 1)
	f.nodes[1].start()
	f.await(2)
	f.direct(1)
	f.populate()
	f.restart(1, true)
	require.False(t, f.state().InSync)
	require.ErrorContains(t, f.store.CheckBalanced(t.Context(), 1), "joined or left", "the merge is still needed")
}

// A node whose disk was replaced has new ids. The error must not tell the operator to start that
// node.
func TestReplacedDiskIsNamed(t *testing.T) {
	t.Parallel()
	f := startInSync(t, 2, 2)
	f.nodes[1].id++
	f.restart(1, true)
	f.direct(1)
	err := f.store.CheckBalanced(t.Context(), 1)
	require.ErrorContains(t, err, fmt.Sprint(f.nodes[1].remote, " is running with a different disk"))
	require.ErrorContains(t, err, "merge --gone")
	require.NotContains(t, err.Error(), "unreachable")
}

// Disk markers are read once for each connection, so they add no requests to reads and writes.
func TestMarkersAddNoRequests(t *testing.T) {
	t.Parallel()
	servers := ellipticstest.Start(t, 1)
	client, err := elliptics.New(elliptics.Config{Remotes: servers.Remotes(), Connections: 1})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	require.NoError(t, client.Settle(t.Context()))
	f := &fixture{T: t, store: newStore(client, groups.Options{Groups: []uint32{1, 2, 3}, ContentRequests: 8, OtherRequests: 8})}
	requests := func() int { return servers.Requests(0, wire.CmdRead) + servers.Requests(0, wire.CmdWrite) }
	require.NoError(t, f.write("a", record("a", "text", 1))) // This sets up the topology log and the marker.
	before := requests()
	require.NoError(t, f.write("a", record("a", "text", 2)))
	_, readErr := f.read("a")
	_, stateErr := f.store.SyncState(t.Context(), 1)
	require.NoError(t, errors.Join(readErr, stateErr))
	require.Equal(t, 2, requests()-before)
}
