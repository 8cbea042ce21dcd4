package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups/ioservtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// flipLast changes a byte in the last copy of a text in a data file.
func flipLast(t *testing.T, data, text string) {
	t.Helper()
	flipLastInFile(t, clitest.FirstSegment(t, data), text)
}

// flipLastInFile flips one bit in the first byte of the last copy of a text.
func flipLastInFile(t *testing.T, path, text string) {
	t.Helper()
	at := strings.LastIndex(filetest.Read(t, path), text)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	_, err = file.WriteAt([]byte{text[0] ^ 1}, int64(at))
	require.NoError(t, err)
}

// A layer and a tag are damaged in every replica, beside running registries.
func TestRunbookImagesAreDamaged(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, setup := range []string{"embedded", "cluster", "groups"} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			members := clitest.StartSite(t, setup, "")
			m := members[0]
			clitest.PushTestImage(t, members)
			m.API().Push("app", registrytest.Image("unwanted"), "unwanted")
			require.Contains(t, m.Run(0, "repair").Out, "nothing found")

			storage, closeStorage := servertest.OpenStorage(t, servertest.Load(t, m.Config).Storage)
			defer closeStorage()
			records := storage.Store()
			for _, name := range []string{db.TagKey("app", "unwanted"), db.BlobKey(digest.FromString("{}"))} {
				garbage := kv.Write{Data: [][]byte{[]byte("not a record")}, Timestamp: records.Now(), Flags: format.RecordFlags(name)}
				for _, group := range records.Groups().IDs {
					require.NoError(t, records.Groups().Store.Write(t.Context(), group, name, garbage))
				}
			}

			dry := registrytest.Decode[fsck.Report](t, m.Run(cli.StatusProblems, "repair", "--dry-run", "--accept-loss", "--json").Out)
			require.Len(t, dry.Images, 2)
			require.Zero(t, dry.Repaired)
			first := m.Run(cli.StatusProblems, "repair", "--rate", "50MiB")
			require.True(t, strings.HasSuffix(first.Out, "or delete them:\n  app:latest\n  app:unwanted\n"), first.Out)
			clitest.PushTestImage(t, members)
			m.Run(0, clitest.Advised(first, t, "repair --accept-loss")...)
			require.Contains(t, m.Run(0, "repair").Out, "nothing found")
		})
	}
}

// A real server has no checksum for a list that has been appended to, so the registry must notice
// the damage itself. The repair rewrites the list with a checksum, which the second round breaks.
func TestRepairCatalogOnServer(t *testing.T) {
	t.Parallel()
	c := ioservtest.Start(t, 1)
	m := clitest.StartMembers(t, "", "nodes: ["+c.Remote(0)+"], groups: [1]")[0]
	repositories := []string{"one", "shop/app", "two"}
	for _, name := range repositories {
		m.API().Push(name, registrytest.Image(name), "1")
	}
	storage, closeStorage := servertest.OpenStorage(t, servertest.Load(t, m.Config).Storage)
	defer closeStorage()

	for range 2 {
		m.Stop() // A running registry would answer from its cache.
		log, err := storage.Store().Groups().ReadGroupLog(t.Context(), 1, db.CatalogList)
		require.NoError(t, err)
		flipLastInFile(t, c.DataFile(0), string(log))
		m.Start()
		m.Await("/readyz")
		m.API().Expect(http.StatusServiceUnavailable, "GET", "/v2/_catalog", nil)
		m.Status().Await(t, "storage-damaged")

		require.Contains(t, m.Run(0, "repair").Out, "damaged list "+db.CatalogList)
		var catalog struct{ Repositories []string }
		m.API().GetJSON("/v2/_catalog", &catalog)
		require.Equal(t, repositories, catalog.Repositories)
		m.Status().AwaitHealthy(t)
		require.Contains(t, m.Run(0, "repair").Out, "nothing found")
		m.Run(0, "export", filepath.Join(t.TempDir(), "export"))
		m.API().Pull("shop/app", "1", registrytest.Image("shop/app"))
	}
}

func TestRepairRestoresOnlyCurrentRecords(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewHealingSite(t, 3)
	confirmedByIndex := s.API().Push("other", registrytest.Image("other"), "1")
	s.Run(0, "bucket sync")
	s.Stop()
	// The bucket misses a deletion, and a move of a tag.
	s.Run(0, "rm app:1")
	clitest.FillStorage(t, servertest.Load(t, s.File()).Storage, func(p *clitest.Pusher) { p.Image("app", "2", "anna", "moved", nil) })
	for _, name := range []string{
		db.ManifestKey("app", registrytest.Image(s.Layers[0]).Digest),
		db.TagKey("app", "0"), db.TagKey("app", "1"), db.TagKey("app", "2"), db.TagKey("other", "1"), db.TagsList("other"),
	} {
		flipLast(t, filepath.Join(s.Dir, "data"), name)
	}
	require.Contains(t, s.Run(cli.StatusProblems, "fsck"), "import s3://images/production other --at ")

	var report fsck.Report
	s.JSON(cli.StatusProblems, "repair", &report)
	require.Equal(t, []fsck.Image{{Name: "app:2", Repository: "app"}}, report.Images)

	s.Fake.Refuse(http.StatusForbidden, "AccessDenied")
	require.Contains(t, s.Run(cli.StatusIncomplete, "repair --accept-loss"), "nothing was discarded")
	s.Fake.Intercept(nil)
	s.Run(0, "repair --accept-loss")
	s.Serve()
	s.API().Pull("other", "1", confirmedByIndex)
	require.NoError(t, s.Pull(0))
	require.Error(t, s.Pull(1))
	require.Error(t, s.Pull(2))
}

func TestRunbookDeletesADamagedImage(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "")[0]
	image := clitest.PushTestImage(t, []*clitest.Member{m})
	flipLast(t, m.Data, "layerlayer")
	require.Contains(t, m.Run(cli.StatusProblems, "repair").Out, "garbage-collect --now")
	m.Run(0, "rm", "app@"+string(image))
	m.Run(0, "garbage-collect", "--now")
	m.Run(0, "repair", "--accept-loss")
	m.Status().AwaitHealthy(t)
}
