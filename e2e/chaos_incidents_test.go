//go:build e2e

package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// incidentPhase is how long the clients work in each state of an incident.
const incidentPhase = 4 * time.Second

// testNewDiskInGroupOfTwo restarts one of a group's two nodes at its old address, with an empty
// disk and new ids. The only other reachable group has missed the latest writes, so a registry that
// took the new disk for the old one would report these writes as missing.
func testNewDiskInGroupOfTwo(t *testing.T, seed uint64) {
	w := startWithExtraNode(t, seed)
	second, current, stale := w.extra, w.nodes[1], w.nodes[2]
	a := newArena(w.addresses(), w.tool, "incident", seed)
	seen := w.round(a, w.owners(), func() {
		stale.kill()
		time.Sleep(incidentPhase)
		current.kill()
		w.emptyDisk(second, w.newIDs())
		w.start(second, stale)
		time.Sleep(2 * incidentPhase)
		w.start(current)
	})
	requireCorrect(t, a, seen)
}

// testWipeBeforeLastGroupJoins wipes a node of a new store whose third group no registry has
// reached yet. The wiped group and the third group must not form a quorum. Afterwards, one group in
// sync is too few to serve pulls, until the operator accepts the possible loss.
func testWipeBeforeLastGroupJoins(t *testing.T, seed uint64) {
	w := newTestbed(t, clocked, seed)
	w.startNodes(1, 2, 3)
	wiped, current, late := w.nodes[0], w.nodes[1], w.nodes[2]
	late.kill()
	w.startRegistries()
	a := newArena(w.addresses(), w.tool, "incident", seed)
	seen := w.round(a, w.owners(), func() {
		time.Sleep(incidentPhase)
		current.kill()
		wiped.kill()
		require.NoError(t, os.RemoveAll(wiped.data))
		w.start(wiped, late)
		time.Sleep(2 * incidentPhase)
		w.start(current)
		w.mustTool("scrub", "--accept-loss")
	})
	requireCorrect(t, a, seen)
}

// requireCorrect requires that no violation was seen, and that the incident put writes at risk.
func requireCorrect(t *testing.T, a *arena, seen []string) {
	t.Helper()
	require.Empty(t, seen)
	require.Positive(t, a.history.tally()[names[push]][done], "no push was acknowledged")
}
