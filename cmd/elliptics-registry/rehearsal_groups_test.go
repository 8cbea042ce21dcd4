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

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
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

	m.run(0, ready.advised(t, "scrub --accept-loss")...)
	m.await("/readyz")
	m.run(0, "fsck", "--digests")
	require.NoError(t, intact.Close())
	m.await("/v2/app/manifests/latest")
	m.await("/v2/app/manifests/" + image.String())
	m.await("/v2/app/blobs/" + digest.FromString(strings.Repeat("layer", 50_000)).String())
}
