//go:build full

package damage

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestOnlyTheOperatorMovesARevertedTag(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, true)
	require.NoError(t, s.start())
	earlier := s.ci.Push("app", registrytest.Image("earlier"), "latest")
	saved := s.ci.Push("app", registrytest.Image("saved"), "latest")
	s.sync()
	groups := s.registry.Storage().Store().Groups().Store
	s.registry.Stop()
	for _, key := range []string{db.TagKey("app", "latest"), db.TagsList("app")} {
		id := groups.ID(key)
		s.zeroLast(string(id[:]), 0)
	}
	require.NoError(t, os.RemoveAll(filepath.Join(s.dir, "group-1", "index")))
	require.NoError(t, s.start())

	report := s.repair(fsck.Options{})
	s.ci.Pull("app", "latest", earlier)
	require.Len(t, report.Images, 1)
	require.NoError(t, s.importAt(report.Images[0]))
	s.ci.Pull("app", "latest", saved)
}

func TestImportedTagIsNotReverted(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, true)
	require.NoError(t, s.start())
	saved := s.ci.Push("app", registrytest.Image("saved"), "latest")
	s.sync()
	s.registry.Stop()
	s.zeroLast(db.TagKey("app", "latest"), 0)
	s.zeroLast(db.TagsList("app"), 0)
	require.NoError(t, s.start())

	report := s.repair(fsck.Options{DryRun: true})
	require.Len(t, report.Images, 1)
	require.NoError(t, s.importAt(report.Images[0]))
	s.ci.Pull("app", "latest", saved)
	require.Empty(t, s.repair(fsck.Options{Consent: check.DiscardUnreadable}).Images)
}

// The backup's own record changes with every snapshot, so it lies in the newest data file.
func TestRepairSearchesTheBucketWithoutItsRecord(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, true)
	require.NoError(t, s.start())
	saved := s.ci.Push("app", registrytest.Image("saved"), "latest")
	s.sync()
	s.registry.Stop()
	require.NoError(t, os.Remove(filepath.Join(s.dir, sectorsOf(t, s.dir)[0].file)))
	s.settings.Storage.AcceptLoss = true
	require.NoError(t, s.start())

	report := s.repair(fsck.Options{})
	require.NotEmpty(t, report.Images)
	require.NoError(t, s.importAt(report.Images[0]))
	s.ci.Pull("app", "latest", saved)
}
