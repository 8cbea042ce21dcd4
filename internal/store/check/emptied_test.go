package check_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// If every group loses its disk, the groups look like a new store. A process that has seen the old
// store must not serve them, because it would answer that all images are unknown.
func TestRunningProcessRefusesEmptiedGroups(t *testing.T) {
	groups := startNewGroups(1, 2, 3)
	s := newStore(t, groups)
	require.NoError(t, backfill(t, s))
	require.NoError(t, writeTag(t, s, "tag:r:v1"))
	for _, g := range groups.Groups() {
		groups.ReplaceDisk(g)
	}
	require.ErrorContains(t, backfill(t, s), "all groups have new or wiped disks")
	probes := s.Probe(t.Context())
	require.False(t, quorum.CanRead(probes))
	require.True(t, quorum.MajorityLost(probes))

	restarted := newStore(t, groups)
	require.NoError(t, backfill(t, restarted))
	require.True(t, areInSync(restarted))
}
