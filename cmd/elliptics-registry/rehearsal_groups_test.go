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
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Group 1 is wiped before group 3 has ever run. The registry cannot distinguish this state from the
// loss of two disks, so /readyz advises a command. After that command, groups 1 and 3 alone can
// serve the image.
func TestWipeBeforeLastGroupStarts(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	addresses := clitest.UnusedAddresses(t, 3)
	start := func(group uint32) *node.Node {
		n, err := node.OpenDir(t.TempDir(), []uint32{group}, node.Config{Listen: addresses[group-1], Sync: node.SyncNone, MinFree: 1, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		t.Cleanup(func() { _ = n.Close() })
		return n
	}
	wiped, intact := start(1), start(2)
	m := clitest.StartMembers(t, "", fmt.Sprintf("nodes: %q, groups: [1, 2, 3], checktimeout: 1s", strings.Join(addresses, " ")))[0]
	image := clitest.PushTestImage(t, []*clitest.Member{m})

	require.NoError(t, wiped.Close())
	start(1)
	start(3)
	var ready clitest.Result
	require.Eventually(t, func() bool {
		ready.Out = m.Get("/readyz", "").Text()
		return strings.Contains(ready.Out, "no backfill can run")
	}, clitest.StoreTimeout, 50*time.Millisecond)
	require.Equal(t, http.StatusServiceUnavailable, m.Get("/v2/app/manifests/latest", "").StatusCode)

	require.Contains(t, ready.Out, "dnet_recovery")
	m.Run(0, clitest.Advised(ready, t, "scrub --accept-loss")...)
	m.Await("/readyz")
	m.Run(0, "fsck", "--digests")
	require.NoError(t, intact.Close())
	m.Await("/v2/app/manifests/latest")
	m.Await("/v2/app/manifests/" + image.String())
	m.Await("/v2/app/blobs/" + digest.FromString(strings.Repeat("layer", 50_000)).String())
}

// stoppedRegistryOn returns a stopped registry that has stored app:latest on the nodes, and a
// session for its records in group 1.
func stoppedRegistryOn(t *testing.T, nodes *ellipticstest.Cluster, groups string) (*clitest.Member, *elliptics.Session) {
	m := clitest.StartMembers(t, "", clitest.NodesOf(nodes)+", checktimeout: 1s, groups: "+groups)[0]
	clitest.PushTestImage(t, []*clitest.Member{m})
	m.Run(0, "merge")
	m.Kill()

	client, err := elliptics.New(elliptics.Config{Remotes: nodes.Remotes()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	require.NoError(t, client.Settle(t.Context()))
	return m, client.NewSession(1).WithNamespace("DOCKER")
}

// startAfterDnetRecovery starts the registry, and returns the first status that suspects the tool.
func startAfterDnetRecovery(m *clitest.Member) (status clitest.Result) {
	m.Start()
	m.Await("/startupz")
	require.Eventually(m.T, func() bool {
		status = clitest.RunProgram(m.T, nil, "status", "--config", m.Config)
		return strings.Contains(status.Out, "dnet_recovery")
	}, clitest.StoreTimeout, 200*time.Millisecond)
	return status
}

// requireRestoredBy stops the registry, runs the advised commands, and expects app:latest back.
func requireRestoredBy(m *clitest.Member, status clitest.Result, commands ...string) {
	m.Kill()
	for _, prefix := range commands {
		m.Run(0, clitest.Advised(status, m.T, prefix)...)
	}
	m.Start()
	m.Await("/v2/app/manifests/latest")
	m.Await("/v2/app/tags/list")
	tags := m.Get("/v2/app/tags/list", "").Text()
	require.Contains(m.T, tags, `"latest"`)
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

	status := startAfterDnetRecovery(m)
	reason := "node " + wiped.Remote + " has lost its records"
	require.Contains(t, status.Out, reason)
	ready := m.Get("/readyz", "").Text()
	require.Contains(t, ready, reason)
	requireRestoredBy(m, status, "merge --gone", "fsck --repair")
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
	requireRestoredBy(m, startAfterDnetRecovery(m), "merge --gone", "scrub --accept-loss", "fsck --repair")
}
