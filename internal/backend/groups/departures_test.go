package groups_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// otherNamespace returns a second fixture that uses the same nodes as f, but a different namespace.
func (f *fixture) otherNamespace() *fixture {
	f.Helper()
	n := &fixture{T: f.T, cluster: f.cluster}
	n.client, n.store = f.openAs("OTHER")
	n.await(len(f.client.Backends(1)))
	return n
}

// hasMissingNode reports whether the store considers a node missing. Reads of a missing node's keys
// must not return "not found".
func (f *fixture) hasMissingNode() bool {
	f.Helper()
	for i := range keys {
		if _, err := f.read(fmt.Sprint("blob:none", i)); !kv.IsNotFound(err) {
			require.ErrorContains(f, err, "unreachable")
			return true
		}
	}
	return false
}

// All registries of a cluster learn that a node has left. This includes running registries,
// registries that start later, and registries with other namespaces.
func TestRegistriesLearnOfDepartures(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	f := start(t, 3, 3)
	f.populate()
	other := f.otherNamespace()
	other.rebalance()
	other.populate()
	var ids []wire.ID
	for _, pl := range f.client.Routes(1).Places() {
		if pl.Backend.Remote == f.cluster.Remote(1) {
			ids = append(ids, pl.ID)
		}
	}
	f.leave(1)
	for _, r := range []*fixture{f, other} {
		require.False(t, r.hasMissingNode(), "it is leaving, and still there")
	}
	f.rebalance() // moves the records of both namespaces
	holdings, err := f.store.Holdings(t.Context(), f.cluster.Remote(1))
	require.NoError(t, err)
	require.Empty(t, holdings)
	f.left(1)
	f.cluster.Stop(1)
	f.await(2)
	other.await(2)
	late := f.otherNamespace()
	for _, r := range []*fixture{f, other, late} {
		require.False(t, r.hasMissingNode())
		require.True(t, r.store.HasLeft(t.Context(), f.cluster.Remote(1)))
		require.False(t, r.store.HasLeft(t.Context(), f.cluster.Remote(2)))
		for i := range keys {
			_, err := r.read(fmt.Sprint("blob:", i))
			require.NoError(t, err)
		}
		r.rebalance()
	}

	// The node returns, gets its old ids back, and receives new records. It must therefore count as
	// missing when it stops again.
	f.join(1)
	_, err = f.client.ControlBackend(t.Context(), f.cluster.Remote(1), elliptics.BackendControl{Backend: 1, Command: wire.BackendSetIDs, IDs: ids})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(other.client.Routes(1).Places(), func(pl elliptics.Place) bool { return pl.ID == ids[0] })
	},
		testTimeout, time.Millisecond)
	require.ErrorIs(t, other.store.CheckBalanced(t.Context(), 1), kv.ErrDegraded, "it joins")
	other.add("users:1", "new", 300)
	other.rebalance()
	f.cluster.Stop(1)
	other.await(2)
	require.True(t, other.hasMissingNode())
	require.False(t, other.store.HasLeft(t.Context(), f.cluster.Remote(1)))
}

// A stopping node is still in the routes when the loss of its first connection starts a check of
// all disks. Its failure must not take the rest of the group out of service.
func TestNodeStopsWhileDisksAreChecked(t *testing.T) {
	t.Parallel()
	for name, ids := range map[string][]uint32{"one group": {1}, "several groups": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := start(t, 2, 2)
			stopping := f.cluster.Fail(1, wire.CmdRead, -1, node.Fault{Status: wire.ErrAgain})
			store := newStore(f.client, groups.OptionsFor(config.Driver{Groups: ids, Namespace: "TEST"}))
			store.SetTimeouts(testTimeout, testTimeout)
			result := make(chan error, 1)
			go func() {
				_, err := store.SyncState(t.Context(), 1)
				result <- err
			}()
			require.Eventually(t, func() bool { return stopping.Hits() > 0 }, testTimeout, time.Millisecond)
			f.cluster.Stop(1)
			require.NoError(t, <-result)
		})
	}
}

// A node that stays busy does not make each request repeat the retries of the disk check.
func TestDiskCheckIsRetriedOncePerOutage(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 2)
	f.store.SetTimeouts(testTimeout, 10*time.Millisecond)
	for range 2 {
		busy := f.cluster.Fail(0, wire.CmdRead, -1, node.Fault{Status: wire.ErrAgain})
		reads := func() int {
			before := busy.Hits()
			require.ErrorIs(t, f.store.CheckBalanced(t.Context(), 1), wire.ErrAgain)
			return busy.Hits() - before
		}
		f.cluster.Stop(1) // Each route change starts a check.
		f.await(1)
		first := reads()
		f.join(1)
		require.Less(t, reads(), first)
		busy.Stop()
		f.rebalance()
	}
}

// If a leaving node stops before its records were moved, it counts as missing for every registry
// that may have records on that node.
func TestStoppedTooEarly(t *testing.T) {
	t.Parallel()
	f := start(t, 2, 2)
	other := f.otherNamespace()
	other.rebalance()
	other.populate()
	f.leave(1)
	f.left(1) // the node holds no records of f's namespace
	f.cluster.Stop(1)
	f.await(1)
	other.await(1)
	require.False(t, f.hasMissingNode())
	require.True(t, other.hasMissingNode())
	gone, err := other.store.MarkLost(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, []string{f.cluster.Remote(1)}, gone)
	require.False(t, other.hasMissingNode())
}

// Several nodes can leave at the same time.
func TestSeveralLeave(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	f := start(t, 4, 4)
	f.populate()
	remotes := []string{f.cluster.Remote(0), f.cluster.Remote(1), f.cluster.Remote(2)}
	all := append(remotes[:3:3], f.cluster.Remote(3))
	require.ErrorContains(t, f.store.Leave(t.Context(), 1, all...), "without "+strings.Join(all, " ")+" the group has no node")
	require.NoError(t, f.store.Leave(t.Context(), 1, remotes...))
	f.rebalance()
	for i, remote := range remotes {
		holdings, err := f.store.Holdings(t.Context(), remote)
		require.NoError(t, err)
		require.Empty(t, holdings)
		f.left(i)
	}
	for i := range remotes {
		f.cluster.Stop(i)
	}
	f.await(1)
	require.False(t, f.hasMissingNode())
	for i := range keys {
		_, err := f.read(fmt.Sprint("blob:", i))
		require.NoError(t, err)
	}
}

// The records of a node are counted even if they belong to a group that is not in the registry's
// configuration.
func TestHoldingsOfOtherGroups(t *testing.T) {
	t.Parallel()
	c := ellipticstest.StartNodes(t, []uint32{1, 7}, []uint32{1, 7})
	f := &fixture{T: t, cluster: c, check: 50 * time.Millisecond}
	f.client, f.store = f.open()
	f.await(2)
	f.rebalance()
	f.leave(0)
	f.rebalance()
	holdings, err := f.store.Holdings(t.Context(), c.Remote(0))
	require.NoError(t, err)
	require.Equal(t, []kv.Holding{{Group: 7, Owner: true}}, holdings)
}
