//go:build full

package damage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A bad sector can end in the engine's header before a chunk. Pulls do not read that header.
func TestRepairKeepsAnIntactChunkInADamagedFrame(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, false)
	require.NoError(t, s.start())
	pushed := s.ci.Push("app", onBase("app"), "latest")
	records := s.registry.Storage().Store()
	blob, err := records.Read(t.Context(), db.BlobKey(baseLayer.Digest))
	require.NoError(t, err)
	id := records.Groups().Store.ID(format.ChunkKey(blob.Content.Extents[0].ID, 0))
	s.registry.Stop()
	s.zeroLast(string(id[:]), 0)
	require.NoError(t, s.start())
	s.ci.Pull("app", "latest", pushed)

	require.Positive(t, s.repair(fsck.Options{DryRun: true}).Left)
	require.Zero(t, s.repair(fsck.Options{Consent: check.DiscardUnreadable}).Left)
	s.ci.Pull("app", "latest", pushed)
	require.Empty(t, s.repair(fsck.Options{}).Problems)
}
