package main

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// The tests in this file take their commands from the program's own messages.

// advised returns the arguments of the last command in the output that begins with the given words.
func (r result) advised(t *testing.T, prefix string) []string {
	t.Helper()
	for _, a := range slices.Backward(adviceIn(command(), r.out+r.errOut)) {
		if strings.HasPrefix(a.String(), prefix) {
			require.NoError(t, a.err)
			return a.words
		}
	}
	require.Failf(t, "the output does not advise "+prefix, "%s%s", r.out, r.errOut)
	return nil
}

// run runs a command with the member's configuration, and requires the given exit status.
func (m *testMember) run(status int, args ...string) result {
	m.t.Helper()
	r := runProgram(m.t, nil, append(args, "--config", m.config)...)
	require.Equal(m.t, status, r.status, "%v: %s%s", args, r.out, r.errOut)
	return r
}

// eraseChunks makes a stopped member lack all chunks, as if it had not fetched them yet.
func (m *testMember) eraseChunks() {
	m.t.Helper()
	n, err := node.OpenDir(m.data, []uint32{1}, node.Config{})
	require.NoError(m.t, err)
	defer func() { require.NoError(m.t, n.Close()) }()
	disk := local.New(n, 1, local.Options{Namespace: config.Parameters{}.WithDefaults().Namespace})
	var chunks []kv.RecordInfo
	require.NoError(m.t, disk.Scan(m.t.Context(), 1, kv.Range{Last: store.MaxID}, kv.RequireAllNodes, func(r kv.RecordInfo) error {
		if r.Kind() == format.RecordChunk {
			chunks = append(chunks, r)
		}
		return nil
	}))
	require.NotEmpty(m.t, chunks)
	for _, chunk := range chunks {
		name, err := store.Identify(m.t.Context(), disk, 1, chunk)
		require.NoError(m.t, err)
		require.NoError(m.t, disk.Remove(m.t.Context(), 1, name.Key))
	}
}

// The quorum is lost, and only one of three survivors has a layer. An operator who recovers another
// survivor, and follows the messages, ends with a complete cluster.
func TestSurvivorsLackALayer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := startTestCluster(t, 3)
	recovered, lacking, complete := members[0], members[1], members[2]
	layer := "/v2/app/blobs/" + digest.FromString(strings.Repeat("layer", 50_000)).String()
	for _, m := range members {
		m.kill()
	}
	recovered.eraseChunks()
	lacking.eraseChunks()
	dir := t.TempDir()

	recovered.start()
	recovered.await("/startupz")
	r := recovered.run(cli.StatusProblems, "export", filepath.Join(dir, "running"), "--verify")
	require.Contains(t, r.out, "is lost")
	require.FileExists(t, filepath.Join(dir, "running/app/blobs/sha256", digest.FromString("{}").Encoded()), "the readable data is saved")
	recovered.kill()

	fsck := recovered.run(0, "cluster", "recover", "--dry-run").advised(t, "fsck")
	require.Contains(t, recovered.run(cli.StatusProblems, fsck...).out, "lost content")
	complete.run(0, fsck...)

	fsck = recovered.run(0, "cluster", "recover").advised(t, "fsck")
	recovered.start()
	recovered.await("/v2/app/manifests/latest")
	recovered.run(cli.StatusProblems, fsck...)
	complete.run(0, "export", filepath.Join(dir, "complete"))
	recovered.run(0, "import", filepath.Join(dir, "complete"))
	recovered.run(0, fsck...)
	require.Equal(t, http.StatusOK, recovered.get(layer, "").StatusCode)

	refused := runProgram(t, nil, "serve", "--config", lacking.config)
	rejoin := refused.advised(t, "cluster rejoin --export")
	rejoin[len(rejoin)-1] = filepath.Join(dir, "lacking")
	lacking.run(0, lacking.run(cli.StatusProblems, rejoin...).advised(t, "cluster rejoin --accept-loss")...)
	rejoin[len(rejoin)-1] = filepath.Join(dir, "complete again")
	complete.run(0, rejoin...)
	for _, m := range []*testMember{lacking, complete} {
		m.start()
		m.await("/v2/app/manifests/latest")
		m.await(layer)
	}
}

// "export --snapshot" fails on a machine that has lost contact with its cluster, and removes no
// earlier dated export.
func TestBackupOfOutdatedMember(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := startTestCluster(t, 3)
	m, dir := members[2], t.TempDir()
	backup := func(status, snapshots int) result {
		t.Helper()
		r := m.run(status, "export", dir, "--snapshot", "--keep", "1")
		found, err := filepath.Glob(filepath.Join(dir, "2*"))
		require.NoError(t, err)
		require.Len(t, found, snapshots)
		return r
	}
	backup(0, 1)
	for _, m := range members {
		m.kill()
	}
	r := backup(cli.StatusProblems, 2)
	require.Contains(t, r.errOut, "its newest tag was set at "+time.Now().UTC().Format("2006-"))
	require.NotContains(t, r.out, "as of")

	m.start()
	m.await("/startupz")
	r = backup(cli.StatusProblems, 3)
	require.Contains(t, m.run(0, r.advised(t, "cluster status")...).out, "Restart")
	members[0].start()
	m.await("/v2/app/manifests/latest")
	backup(0, 1)
}

// If a cluster has only one machine, that machine's data cannot be outdated, so a dated export
// succeeds even while the machine is stopped.
func TestBackupOfStoppedOnlyMember(t *testing.T) {
	t.Parallel()
	members, _ := startTestCluster(t, 1)
	members[0].kill()
	require.Contains(t, members[0].run(0, "export", t.TempDir(), "--snapshot", "--keep", "1").out, "as of")
}

// A single server has lost a data file. The steps of the runbook lead to a registry without
// problems.
func TestRunbookDataFilesAreMissing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := startSite(t, "embedded", "")[0]
	pushTestImage(t, []*testMember{m})
	m.stop()
	require.NoError(t, os.Remove(firstSegment(t, m.data)))

	refused := runProgram(t, nil, "serve", "--config", m.config)
	require.Contains(t, refused.errOut, "--accept-loss")
	m.process = program(t, nil, "serve", "--accept-loss", "--config", m.config)
	require.NoError(t, m.process.Start())
	defer m.kill()
	m.await("/readyz")
	m.status().Rehearse(t, "storage-records-lost", func(problem.Problem) {
		m.status().Rehearse(t, "gc-awaits-repair", func(problem.Problem) {
			accept := m.run(cli.StatusProblems, "repair").advised(t, "repair --accept-loss")
			pushTestImage(t, []*testMember{m})
			m.status().Rehearse(t, "storage-access-suspended", func(problem.Problem) { m.run(0, accept...) })
		})
		require.Contains(t, m.run(0, "ls", "app").out, "latest")
		require.Contains(t, m.run(0, "fsck", "--repair", "--digests").out, "nothing found")
	})
	m.run(0, "scrub")
}

// The last machine of a cluster has lost the end of a data file, so it refuses a plain recovery.
func TestRecoverWithMissingData(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := startTestCluster(t, 2)
	m := members[0]
	// The test destroys the last record below. Write another record first, so that the last record
	// is not the image's tag.
	m.api().PushBlob("other", registrytest.Layer("the last write"))
	members[1].kill()
	m.stop()
	cutLastByte(t, firstSegment(t, m.data))

	refused := runProgram(t, nil, "cluster", "recover", "--config", m.config)
	require.NotZero(t, refused.status)
	m.run(0, refused.advised(t, "cluster recover --accept-loss")...)
	m.start()
	m.await("/v2/app/manifests/latest")
	pushTestImage(t, members[:1])
}

// One of the two nodes of a group is lost permanently. After the advised command, scrub restores
// its data.
func TestNodeIsGone(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1, 2, 3)
	dir := t.TempDir()
	tool := &testMember{t: t, config: configWith(t, nodesOf(c)+", groups: [1, 2, 3], checktimeout: 100ms")}
	source := stored(t, "[1]", func(p *pusher) { p.image("shop/app", "1.0", "anna", "the app", nil) })
	mustRun(t, "export", filepath.Join(dir, "images"), "--config", source)
	tool.run(0, "import", filepath.Join(dir, "images"))
	tool.run(0, "merge")

	servertest.Edit(t, tool.config, c.Remote(1)+", ", "")
	c.Stop(1)
	tool.run(0, tool.run(cli.StatusIncomplete, "scrub").advised(t, "merge --gone")...)
	tool.run(0, "scrub")
	tool.run(0, "export", filepath.Join(dir, "group 1"), "--group", "1", "--verify")
	require.Equal(t, []string{"1.0"}, tagsIn(t, filepath.Join(dir, "group 1", "shop/app")))
}
