package groups_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// Several registries write while the disk is replaced. No registry is allowed to copy the old
// topology to the new disk, because the old node would then be missing forever.
func TestDiskIsReplacedDuringWrites(t *testing.T) {
	longtest.SkipConcurrent(t)
	dir, address := filepath.Join(t.TempDir(), "data"), porttest.Address(t)
	var server *node.Node
	open := func() {
		// Retry, because the previous node may still be closing.
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			n, err := node.OpenDir(dir, []uint32{1}, node.Config{Listen: address, Sync: node.SyncNone, MinFree: 1, Logger: slog.New(slog.DiscardHandler)})
			if assert.NoError(t, err) {
				server = n
			}
		}, testTimeout, time.Millisecond)
	}
	open()
	defer func() { _ = server.Close() }()
	registries, clients := make([]*groups.KV, 4), make([]*elliptics.Client, 4)
	for i := range registries {
		client, err := elliptics.New(elliptics.Config{Remotes: []string{server.Remote()}, CheckTimeout: 20 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		defer func() { require.NoError(t, client.Close()) }()
		clients[i] = client
		registries[i] = newStore(client, groups.Options{Groups: []uint32{1, 2}, ContentRequests: 8, OtherRequests: 8}) // group 2 is never contacted
	}
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for i, s := range registries {
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				_ = clients[i].Wait(ctx) // do not spin while the node is down
				_ = s.Write(ctx, 1, fmt.Sprintf("record:%d:%d", i, n%10), kv.Write{Data: [][]byte{[]byte("x")}})
			}
		})
	}
	for range 5 {
		_ = server.Close() // the error does not matter, because the disk is deleted
		require.NoError(t, os.RemoveAll(dir))
		open()
		for _, s := range registries {
			require.EventuallyWithT(t, func(t *assert.CollectT) { assert.NoError(t, s.CheckBalanced(ctx, 1)) }, testTimeout, time.Millisecond)
		}
	}
}

// Two registries concurrently mark the groups of a new store as in sync. The slower registry must
// not overwrite the entries of the faster registry.
func TestSlowRegistryKeepsGroupCount(t *testing.T) {
	servers := ellipticstest.Start(t, 1, 2, 3)
	first, late := openThreeGroups(t, servers), openThreeGroups(t, servers)
	state, err := late.SyncState(t.Context(), 2)
	require.NoError(t, err)
	for _, of := range []int{0, 3} {
		require.NoError(t, first.MarkInSync(t.Context(), 2, state.LostAt, of))
	}
	require.NoError(t, late.MarkInSync(t.Context(), 2, state.LostAt, 0))
	state, err = openThreeGroups(t, servers).SyncState(t.Context(), 2)
	require.NoError(t, err)
	require.True(t, state.InSync)
	require.Equal(t, 3, state.GroupCount)
}

// Two registries find the same new group empty. If the slower one records that after the faster one
// has marked the group as in sync, the group must stay in sync. Otherwise a new store could begin
// without a quorum.
func TestSlowRegistryDoesNotRecordALoss(t *testing.T) {
	servers := ellipticstest.Start(t, 1, 2, 3)
	first, late := openThreeGroups(t, servers), openThreeGroups(t, servers)
	// The faster registry overtakes the slower one, which has read the empty log and looked for
	// records.
	overtake := sync.OnceFunc(func() {
		state, err := first.SyncState(t.Context(), 2)
		require.NoError(t, err)
		require.NoError(t, first.MarkInSync(t.Context(), 2, state.LostAt, 3))
	})
	late.SetClock(func() time.Time {
		if servers.Requests(1, wire.CmdIterator) > 0 {
			overtake()
		}
		return time.Now()
	})
	_, err := late.SyncState(t.Context(), 2)
	require.NoError(t, err)
	state, err := openThreeGroups(t, servers).SyncState(t.Context(), 2)
	require.NoError(t, err)
	require.True(t, state.InSync)
}

func openThreeGroups(t *testing.T, servers *ellipticstest.Cluster) *groups.KV {
	client, err := elliptics.New(elliptics.Config{Remotes: servers.Remotes(), WaitTimeout: testTimeout})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	require.NoError(t, client.Wait(t.Context(), 1, 2, 3))
	return newStore(client, groups.Options{Groups: []uint32{1, 2, 3}, ContentRequests: 8, OtherRequests: 8})
}
