package main

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Group 1 is wiped before group 3 has ever run. The registry cannot distinguish this state from the
// loss of two disks, so /readyz advises a command. After that command, groups 1 and 3 alone can
// serve the image.
func TestWipeBeforeLastGroupStarts(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	addresses := unusedAddresses(t, 3)
	start := func(group uint32) *node.Node {
		n, err := node.OpenDir(t.TempDir(), []uint32{group}, node.Config{Listen: addresses[group-1], Sync: node.SyncNone, MinFree: 1, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		t.Cleanup(func() { _ = n.Close() })
		return n
	}
	wiped, intact := start(1), start(2)
	m := startMembers(t, "", fmt.Sprintf("nodes: %q, groups: [1, 2, 3], checktimeout: 1s", strings.Join(addresses, " ")))[0]
	image := pushTestImage(t, []*testMember{m})

	require.NoError(t, wiped.Close())
	start(1)
	start(3)
	var ready result
	require.Eventually(t, func() bool {
		ready.out = m.get("/readyz", "").Text()
		return strings.Contains(ready.out, "no backfill can run")
	}, storeTimeout, 50*time.Millisecond)
	require.Equal(t, http.StatusServiceUnavailable, m.get("/v2/app/manifests/latest", "").StatusCode)

	require.Contains(t, ready.out, "dnet_recovery")
	m.run(0, ready.advised(t, "scrub --accept-loss")...)
	m.await("/readyz")
	m.run(0, "fsck", "--digests")
	require.NoError(t, intact.Close())
	m.await("/v2/app/manifests/latest")
	m.await("/v2/app/manifests/" + image.String())
	m.await("/v2/app/blobs/" + digest.FromString(strings.Repeat("layer", 50_000)).String())
}

// stoppedRegistryOn returns a stopped registry that has stored app:latest on the nodes, and a
// session for its records in group 1.
func stoppedRegistryOn(t *testing.T, nodes *ellipticstest.Cluster, groups string) (*testMember, *elliptics.Session) {
	m := startMembers(t, "", nodesOf(nodes)+", checktimeout: 1s, groups: "+groups)[0]
	pushTestImage(t, []*testMember{m})
	m.run(0, "merge")
	m.kill()

	client, err := elliptics.New(elliptics.Config{Remotes: nodes.Remotes()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	require.NoError(t, client.Settle(t.Context()))
	return m, client.NewSession(1).WithNamespace("DOCKER")
}

// startAfterDnetRecovery starts the registry, and returns the first status that suspects the tool.
func (m *testMember) startAfterDnetRecovery() (status result) {
	m.start()
	m.await("/startupz")
	require.Eventually(m.t, func() bool {
		status = runProgram(m.t, nil, "status", "--config", m.config)
		return strings.Contains(status.out, "dnet_recovery")
	}, storeTimeout, 200*time.Millisecond)
	return status
}

// requireRestoredBy stops the registry, runs the advised commands, and expects app:latest back.
func (m *testMember) requireRestoredBy(status result, commands ...string) {
	m.kill()
	for _, prefix := range commands {
		m.run(0, status.advised(m.t, prefix)...)
	}
	m.start()
	m.await("/v2/app/manifests/latest")
	m.await("/v2/app/tags/list")
	tags := m.get("/v2/app/tags/list", "").Text()
	require.Contains(m.t, tags, `"latest"`)
}

// "dnet_recovery merge" removes the disk markers from the nodes that do not own their key, and can
// lose the entries of lists.
func TestAdviceAfterDnetRecoveryMerge(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	nodes := ellipticstest.Start(t, 1, 1)
	m, session := stoppedRegistryOn(t, nodes, "[1]")
	wiped := elliptics.BackendRef{Group: 1, Remote: nodes.Remote(1), Backend: 1}
	_, err := session.WithBackend(wiped).Remove(t.Context(), session.Key("disk:"))
	require.NoError(t, err)
	_, err = session.Remove(t.Context(), session.Key(db.TagsList("app")))
	require.NoError(t, err)

	status := m.startAfterDnetRecovery()
	reason := "node " + wiped.Remote + " has lost its records"
	require.Contains(t, status.out, reason)
	ready := m.get("/readyz", "").Text()
	require.Contains(t, ready, reason)
	m.requireRestoredBy(status, "merge --gone", "fsck --repair")
}

// "dnet_recovery dc" copies the topology log and the disk markers of one group to the others.
func TestAdviceAfterDnetRecoveryDC(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m, session := stoppedRegistryOn(t, ellipticstest.Start(t, 1, 2, 3), "[1, 2, 3]")
	for _, key := range []elliptics.Key{session.Key("routes:"), session.Key("disk:")} {
		record, err := session.Read(t.Context(), key, 0, 0)
		require.NoError(t, err)
		_, err = session.WithGroups(2, 3).WithUserFlags(record.UserFlags).WriteData(t.Context(), key, record.Data)
		require.NoError(t, err)
	}
	m.requireRestoredBy(m.startAfterDnetRecovery(), "merge --gone", "scrub --accept-loss", "fsck --repair")
}
