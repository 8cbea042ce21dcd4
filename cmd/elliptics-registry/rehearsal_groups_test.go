package main

import (
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// Group 1 is wiped before group 3 has ever run. The registry cannot distinguish this state from the
// loss of two disks, so /readyz advises a command. After that command, groups 1 and 3 alone can
// serve the image.
func TestWipeBeforeLastGroupStarts(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, addresses := t.TempDir(), unusedAddresses(t, 4)
	start := func(group uint32) *node.Node {
		n, err := node.OpenDir(t.TempDir(), []uint32{group}, node.Config{Listen: addresses[group], Sync: node.SyncNone, MinFree: 1, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		t.Cleanup(func() { _ = n.Close() })
		return n
	}
	m := &testMember{t: t, config: filepath.Join(dir, "config.yml"), base: "http://" + addresses[0]}
	filetest.Write(t, m.config, fmt.Sprintf("version: 0.1\nhttp: {addr: %q}\nstorage: {elliptics: {nodes: %q, groups: [1, 2, 3], checktimeout: 1s}}\n",
		addresses[0], strings.Join(addresses[1:], " ")))
	wiped, intact := start(1), start(2)
	m.start()
	m.await("/readyz")
	image := pushTestImage(t, []*testMember{m})

	require.NoError(t, wiped.Close())
	start(1)
	start(3)
	var ready result
	require.Eventually(t, func() bool {
		_, ready.out, _ = m.get("/readyz", "")
		return strings.Contains(ready.out, "no backfill can run")
	}, storeTimeout, 50*time.Millisecond)
	status, _, _ := m.get("/v2/app/manifests/latest", "")
	require.Equal(t, http.StatusServiceUnavailable, status)

	require.Contains(t, ready.out, "dnet_recovery")
	m.run(0, ready.advised(t, "scrub --accept-loss")...)
	m.await("/readyz")
	m.run(0, "fsck", "--digests")
	require.NoError(t, intact.Close())
	m.await("/v2/app/manifests/latest")
	m.await("/v2/app/manifests/" + image.String())
	m.await("/v2/app/blobs/" + digest.FromString(strings.Repeat("layer", 50_000)).String())
}

// "dnet_recovery merge" removes the disk markers from the nodes that do not own their key, and can
// overwrite lists. The node then counts as wiped, and the advice restores both the service and the
// lists.
func TestAdviceAfterDnetRecovery(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	nodes := ellipticstest.Start(t, 1, 1)
	address := unusedAddresses(t, 1)[0]
	m := &testMember{t: t, config: filepath.Join(t.TempDir(), "config.yml"), base: "http://" + address}
	filetest.Write(t, m.config, fmt.Sprintf("version: 0.1\nhttp: {addr: %q}\nstorage: {elliptics: {nodes: %q, groups: [1], checktimeout: 1s}}\n",
		address, strings.Join(nodes.Remotes(), " ")))
	m.start()
	m.await("/readyz")
	pushTestImage(t, []*testMember{m})
	m.run(0, "merge")
	m.kill()

	client, err := elliptics.New(elliptics.Config{Remotes: nodes.Remotes()})
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.Settle(t.Context()))
	session := client.NewSession(1).WithNamespace("DOCKER")
	wiped := elliptics.BackendRef{Group: 1, Remote: nodes.Remote(1), Backend: 1}
	_, err = session.WithBackend(wiped).Remove(t.Context(), session.Key("disk:"))
	require.NoError(t, err)
	_, err = session.Remove(t.Context(), session.Key(db.TagsList("app")))
	require.NoError(t, err)

	m.start()
	m.await("/startupz")
	reason := "node " + wiped.Remote + " has lost its records"
	require.Eventually(t, func() bool {
		_, ready, _ := m.get("/readyz", "")
		return strings.Contains(ready, reason)
	}, storeTimeout, 50*time.Millisecond)
	status := m.run(cli.StatusProblems, "status")
	require.Contains(t, status.out, reason)
	require.Contains(t, status.out, "dnet_recovery")
	m.kill()

	m.run(0, status.advised(t, "merge --gone")...)
	m.run(0, status.advised(t, "fsck --repair")...)
	m.start()
	m.await("/v2/app/manifests/latest")
	_, tags, _ := m.get("/v2/app/tags/list", "")
	require.Contains(t, tags, `"latest"`)
}
