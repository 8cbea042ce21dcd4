package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// eraseChunks makes a stopped member lack all chunks, as if it had not fetched them yet.
func eraseChunks(m *clitest.Member) {
	m.T.Helper()
	n, err := node.OpenDir(m.Data, []uint32{1}, node.Config{})
	require.NoError(m.T, err)
	defer func() { require.NoError(m.T, n.Close()) }()
	disk := local.New(n, 1, local.Options{Namespace: config.Parameters{}.WithDefaults().Namespace})
	var chunks []kv.RecordInfo
	require.NoError(m.T, disk.Scan(m.T.Context(), 1, kv.Range{Last: store.MaxID}, kv.RequireAllNodes, func(r kv.RecordInfo) error {
		if r.Kind() == format.RecordChunk {
			chunks = append(chunks, r)
		}
		return nil
	}))
	require.NotEmpty(m.T, chunks)
	for _, chunk := range chunks {
		name, err := store.Identify(m.T.Context(), disk, 1, chunk)
		require.NoError(m.T, err)
		require.NoError(m.T, disk.Remove(m.T.Context(), 1, name.Key))
	}
}

// The quorum is lost, and only one of three survivors has a layer. An operator who recovers another
// survivor, and follows the messages, ends with a complete cluster.
func TestSurvivorsLackALayer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := clitest.StartTestCluster(t, 3)
	recovered, lacking, complete := members[0], members[1], members[2]
	layer := "/v2/app/blobs/" + digest.FromString(strings.Repeat("layer", 50_000)).String()
	for _, m := range members {
		m.Kill()
	}
	eraseChunks(recovered)
	eraseChunks(lacking)
	dir := t.TempDir()

	recovered.Start()
	recovered.Await("/startupz")
	r := recovered.Run(cli.StatusProblems, "export", filepath.Join(dir, "running"), "--verify")
	require.Contains(t, r.Out, "is lost")
	require.FileExists(t, filepath.Join(dir, "running/app/blobs/sha256", digest.FromString("{}").Encoded()), "the readable data is saved")
	recovered.Kill()

	fsck := clitest.Advised(recovered.Run(0, "cluster", "recover", "--dry-run"), t, "fsck")
	require.Contains(t, recovered.Run(cli.StatusProblems, fsck...).Out, "lost content")
	complete.Run(0, fsck...)

	repair := clitest.Advised(recovered.Run(0, "cluster", "recover"), t, "repair")
	recovered.Start()
	recovered.Await("/v2/app/manifests/latest")
	recovered.Run(cli.StatusProblems, repair...)
	complete.Run(0, "export", filepath.Join(dir, "complete"))
	recovered.Run(0, "import", filepath.Join(dir, "complete"))
	recovered.Run(0, repair...)
	require.Equal(t, http.StatusOK, recovered.Get(layer, "").StatusCode)

	refused := clitest.RunProgram(t, nil, "serve", "--config", lacking.Config)
	rejoin := clitest.Advised(refused, t, "cluster rejoin --export")
	rejoin[len(rejoin)-1] = filepath.Join(dir, "lacking")
	lacking.Run(0, clitest.Advised(lacking.Run(cli.StatusProblems, rejoin...), t, "cluster rejoin --accept-loss")...)
	rejoin[len(rejoin)-1] = filepath.Join(dir, "complete again")
	complete.Run(0, rejoin...)
	for _, m := range []*clitest.Member{lacking, complete} {
		m.Start()
		m.Await("/v2/app/manifests/latest")
		m.Await(layer)
	}
}

// "export --snapshot" fails on a machine that has lost contact with its cluster, and removes no
// earlier dated export.
func TestBackupOfOutdatedMember(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := clitest.StartTestCluster(t, 3)
	m, dir := members[2], t.TempDir()
	backup := func(status, snapshots int) clitest.Result {
		t.Helper()
		r := m.Run(status, "export", dir, "--snapshot", "--keep", "1")
		found, err := filepath.Glob(filepath.Join(dir, "2*"))
		require.NoError(t, err)
		require.Len(t, found, snapshots)
		return r
	}
	backup(0, 1)
	for _, m := range members {
		m.Kill()
	}
	r := backup(cli.StatusProblems, 2)
	require.Contains(t, r.ErrOut, "its newest tag was set at "+time.Now().UTC().Format("2006-"))
	require.NotContains(t, r.Out, "as of")

	m.Start()
	m.Await("/startupz")
	r = backup(cli.StatusProblems, 3)
	require.Contains(t, m.Run(0, clitest.Advised(r, t, "cluster status")...).Out, "Restart")
	members[0].Start()
	m.Await("/v2/app/manifests/latest")
	backup(0, 1)
}

// If a cluster has only one machine, that machine's data cannot be outdated, so a dated export
// succeeds even while the machine is stopped.
func TestBackupOfStoppedOnlyMember(t *testing.T) {
	t.Parallel()
	members, _ := clitest.StartTestCluster(t, 1)
	members[0].Kill()
	require.Contains(t, members[0].Run(0, "export", t.TempDir(), "--snapshot", "--keep", "1").Out, "as of")
}

// A single server has lost a data file. The steps of the runbook lead to a registry without
// problems.
func TestRunbookDataFilesAreMissing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "")[0]
	clitest.PushTestImage(t, []*clitest.Member{m})
	m.Stop()
	require.NoError(t, os.Remove(clitest.FirstSegment(t, m.Data)))

	refused := clitest.RunProgram(t, nil, "serve", "--config", m.Config)
	require.Contains(t, refused.ErrOut, "--accept-loss")
	m.Process = clitest.Program(t, nil, "serve", "--accept-loss", "--config", m.Config)
	require.NoError(t, m.Process.Start())
	defer m.Kill()
	m.Await("/readyz")
	m.Status().Rehearse(t, "storage-records-lost", func(problem.Problem) {
		m.Status().Rehearse(t, "gc-awaits-repair", func(problem.Problem) {
			accept := clitest.Advised(m.Run(cli.StatusProblems, "repair"), t, "repair --accept-loss")
			clitest.PushTestImage(t, []*clitest.Member{m})
			m.Status().Rehearse(t, "storage-access-suspended", func(problem.Problem) { m.Run(0, accept...) })
		})
		require.Contains(t, m.Run(0, "ls", "app").Out, "latest")
		require.Contains(t, m.Run(0, "fsck", "--repair", "--digests").Out, "nothing found")
	})
	m.Run(0, "scrub")
}

// The last machine of a cluster has lost the end of a data file, so it refuses a plain recovery.
func TestRecoverWithMissingData(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := clitest.StartTestCluster(t, 2)
	m := members[0]
	// The test destroys the last record below. Write another record first, so that the last record
	// is not the image's tag.
	m.API().PushBlob("other", registrytest.Layer("the last write"))
	members[1].Kill()
	m.Stop()
	clitest.CutLastByte(t, clitest.FirstSegment(t, m.Data))

	refused := clitest.RunProgram(t, nil, "cluster", "recover", "--config", m.Config)
	require.NotZero(t, refused.Status)
	m.Run(0, clitest.Advised(refused, t, "cluster recover --accept-loss")...)
	m.Start()
	m.Await("/v2/app/manifests/latest")
	clitest.PushTestImage(t, members[:1])
}

// One of the two nodes of a group is lost permanently. After the advised command, scrub restores
// its data.
func TestNodeIsGone(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1, 2, 3)
	dir := t.TempDir()
	tool := &clitest.Member{T: t, Config: clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1, 2, 3], checktimeout: 100ms")}
	source := clitest.Stored(t, "[1]", func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	clitest.MustRun(t, "export", filepath.Join(dir, "images"), "--config", source)
	tool.Run(0, "import", filepath.Join(dir, "images"))
	tool.Run(0, "merge")

	servertest.Edit(t, tool.Config, c.Remote(1)+", ", "")
	c.Stop(1)
	tool.Run(0, clitest.Advised(tool.Run(cli.StatusIncomplete, "scrub"), t, "merge --gone")...)
	tool.Run(0, "scrub")
	tool.Run(0, "export", filepath.Join(dir, "group 1"), "--group", "1", "--verify")
	require.Equal(t, []string{"1.0"}, clitest.TagsIn(t, filepath.Join(dir, "group 1", "shop/app")))
}
