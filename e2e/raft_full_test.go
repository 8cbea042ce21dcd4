//go:build e2e

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// All disks of a cluster are full, and no command has ever written on any machine. The advice of
// "cluster status" makes room for new pushes.
func TestFullDisksOfARaftCluster(t *testing.T) {
	t.Parallel()
	w := newFormed(t, "elliptics-registry", 1)
	for _, m := range w.registries {
		require.NoError(t, os.Symlink(smallDisk(t, fillerDisk), m.data))
		// Drop the policy, which would make the tags of the filler immutable.
		file := m.args[len(m.args)-1]
		withoutPolicy, _, _ := strings.Cut(filetest.Read(t, file), "policy:")
		filetest.Write(t, file, withoutPolicy)
	}
	w.start(w.registries[:]...)
	w.awaitComplete()
	m := w.registries[0]
	f := &filler{t: t, config: m.args[len(m.args)-1], p: m.process}
	first := f.fill()
	f.layer = 30_000 // these layers use up the space that is too small for the large ones
	f.fillUp()
	// Background work can free some space, and the status then no longer reports a full disk.
	deadline := time.Now().Add(time.Minute)
	for !strings.Contains(f.tool("cluster", "status"), "delete images and run garbage-collect --now") {
		require.True(t, time.Now().Before(deadline), "the status does not advise freeing space")
		f.fillUp()
	}
	f.layer = 0
	f.delete()
	f.tool("garbage-collect", "--now")
	f.refill(first)
}
