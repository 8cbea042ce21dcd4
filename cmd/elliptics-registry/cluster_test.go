package main

import (
	"crypto/sha256"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// fileSums returns the checksum of each file below a directory.
func fileSums(t *testing.T, dir string) map[string][32]byte {
	t.Helper()
	sums := map[string][32]byte{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = sha256.Sum256(content)
		return err
	}))
	return sums
}

// Commands can read the data of a stopped cluster member. No command changes the member's files,
// whether the command succeeds or is refused.
func TestCommandsOnStoppedMember(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := clitest.StartTestCluster(t, 3)
	m := members[2]
	m.Kill()
	before := fileSums(t, m.Data)
	run := func(args ...string) clitest.Result { return clitest.Run(t, append(args, "--data", m.Data)...) }

	rescued := filepath.Join(t.TempDir(), "rescued")
	for _, args := range [][]string{
		{"export", rescued, "--verify"}, {"export", rescued + "2", "--accept-loss"}, {"fsck", "--digests"}, {"scrub", "--dry-run"},
		{"ls", "app"}, {"du"}, {"history", "app:latest"}, {"token", "list"}, {"mirror", "blocked"},
	} {
		r := run(args...)
		require.Zero(t, r.Status, "%v: %s%s", args, r.Out, r.ErrOut)
		require.Contains(t, r.ErrOut, "may be out of date", args)
	}
	require.Equal(t, []string{"latest"}, clitest.TagsIn(t, filepath.Join(rescued, "app")))

	for want, commands := range map[string][][]string{
		"belongs to a cluster": {{"rm", "app:latest"}, {"fsck", "--repair"}, {"scrub"}, {"node"}, {"serve", "--accept-loss", "--listen", "127.0.0.1:0"}},
		"can still be reached": {{"cluster", "recover"}},
	} {
		for _, args := range commands {
			r := run(args...)
			require.NotZero(t, r.Status, args)
			require.Contains(t, r.ErrOut, want, args)
		}
	}
	require.Equal(t, before, fileSums(t, m.Data))

	// If the machine has lost its store, every command gives the same advice, and the advice works.
	require.NoError(t, os.RemoveAll(filepath.Join(m.Data, "group-1")))
	for _, args := range [][]string{{"serve"}, {"export", rescued + "3"}, {"cluster", "rejoin", "--export", rescued + "4"}, {"cluster", "recover"}} {
		r := clitest.RunProgram(t, nil, append(args, "--config", m.Config)...)
		require.Contains(t, r.ErrOut, `run "cluster rejoin --accept-loss" here`, args)
	}
	run("cluster", "rejoin", "--accept-loss").Expect(t, 0)
	m.Start()
	m.Await("/v2/app/manifests/latest")
}

// If the header of a frame in a segment file is damaged, it is unknown which record the frame
// changed. A member that has peers must then refuse to start. However, the only member of a cluster
// starts anyway, as a standalone registry does.
func TestOnlyMemberStartsAfterDamagedFrame(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, image := clitest.StartTestCluster(t, 1)
	m := members[0]
	m.API().Push("app", registrytest.Index(), "broken", "later", "last")
	m.Kill()
	segment := clitest.FirstSegment(t, m.Data)
	content := []byte(filetest.Read(t, segment))
	frame := strings.LastIndex(string(content[:strings.Index(string(content), "tag:app:broken")]), "ELS\x01")
	copy(content[frame+20:], "damage")
	filetest.Write(t, segment, content)
	require.NoError(t, os.RemoveAll(filepath.Join(m.Data, "group-1", "index")))

	m.Start()
	m.Await("/v2/app/manifests/" + image.String())
	m.API().Push("app", registrytest.Index(), "broken", "last")
}

// An earlier version allowed the "node" command to change a cluster member's data directory.
// "scrub" detects a member that has diverged in this way.
func TestScrubFindsDivergedMember(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := clitest.StartTestCluster(t, 3)
	r := members[0].Run(0, "scrub")
	require.NotContains(t, r.ErrOut, "not compared")

	m := members[2]
	m.Kill()
	identity := filepath.Join(m.Data, "cluster.json")
	require.NoError(t, os.Rename(identity, identity+".hidden"))
	clitest.MustRun(t, "token", "create", "--for", "robot:outside", "--actions", "pull", "--data", m.Data)
	require.NoError(t, os.Rename(identity+".hidden", identity))
	m.Start()
	// On a slow machine, the background comparison of the members' records can stop the diverged
	// member before "scrub" does.
	require.Eventually(t, func() bool {
		r = clitest.RunProgram(t, nil, "scrub", "--config", members[0].Config)
		return strings.Contains(clitest.RunProgram(t, nil, "cluster", "status", "--config", members[0].Config).Out, "diverged")
	}, clitest.StoreTimeout, 10*time.Millisecond)
	if !strings.Contains(r.ErrOut, "not compared") {
		require.Equal(t, 1, r.Status, r.ErrOut)
		require.Contains(t, r.Out, "diverged machine")
	}
	require.Equal(t, http.StatusServiceUnavailable, m.Get("/v2/app/blobs/"+digest.FromString("{}").String(), "").StatusCode)

	rescued := filepath.Join(t.TempDir(), "rescued")
	m.Run(0, "export", rescued)
	require.Equal(t, []string{"latest"}, clitest.TagsIn(t, filepath.Join(rescued, "app")))

	members[0].Status().Rehearse(t, "cluster-diverged", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "cluster rejoin --export")
		m.Run(0, "cluster", "rejoin", "--export", rescued+"2")
		m.Kill()
		m.Start()
	})
}
