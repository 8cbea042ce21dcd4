package main

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

// testMember is one process of a cluster on loopback addresses.
type testMember struct {
	t                  *testing.T
	data, config, base string
	process            *exec.Cmd
}

// clusterKeys returns the keys of storage.elliptics for each of the n members of a new cluster.
func clusterKeys(t *testing.T, n int) (keys []string) {
	secret := filetest.Temp(t, "secret", peers.NewSecret())
	addresses := unusedAddresses(t, n)
	for _, address := range addresses {
		keys = append(keys, fmt.Sprintf("embedded: DATA, secret: %q, clusterlisten: %q, cluster: %q", secret, address, strings.Join(addresses, ",")))
	}
	return keys
}

// startMembers starts a process for each element of storage, and waits until all are ready. An
// element holds the keys of storage.elliptics, in which DATA stands for a new data directory.
func startMembers(t *testing.T, sections string, storage ...string) (members []*testMember) {
	t.Helper()
	const base = "version: 0.1\nhttp: {addr: %q}\nstorage: {delete: {enabled: true}, elliptics: {%s}}\n"
	for _, keys := range storage {
		dir, address := t.TempDir(), porttest.Address(t)
		m := &testMember{t: t, data: filepath.Join(dir, "data"), config: filepath.Join(dir, "config.yml"), base: "http://" + address}
		filetest.Write(t, m.config, fmt.Sprintf(base, address, strings.Replace(keys, "DATA", m.data, 1))+sections)
		m.start()
		members = append(members, m)
	}
	for _, m := range members {
		m.await("/readyz")
	}
	return members
}

// startTestCluster starts n members, and pushes the image app:latest.
func startTestCluster(t *testing.T, n int) (members []*testMember, image digest.Digest) {
	t.Helper()
	members = startMembers(t, "", clusterKeys(t, n)...)
	return members, pushTestImage(t, members)
}

// pushTestImage pushes the image app:latest, and waits until every member serves it.
func pushTestImage(t *testing.T, members []*testMember) digest.Digest {
	t.Helper()
	layer := registrytest.Layer(strings.Repeat("layer", 50_000))
	image := members[0].api().Push("app", registrytest.NewManifest(registrytest.Config("{}"), layer), "latest")
	for _, m := range members {
		m.await("/v2/app/manifests/latest")
		m.await("/v2/app/blobs/" + layer.Digest.String())
	}
	return image.Digest
}

func (m *testMember) api() registrytest.Client { return registrytest.New(m.t, m.base) }

func (m *testMember) start() {
	exe, err := os.Executable()
	require.NoError(m.t, err)
	m.process = exec.Command(exe, "serve", "--config", m.config)
	m.process.Env = environment(filepath.Dir(m.config))
	require.NoError(m.t, m.process.Start())
	m.t.Cleanup(m.kill)
}

// stop requires a clean shutdown.
func (m *testMember) stop() {
	require.NoError(m.t, m.process.Process.Signal(os.Interrupt))
	require.NoError(m.t, m.process.Wait())
}

func (m *testMember) kill() {
	_ = m.process.Process.Kill() // It may have ended already.
	_ = m.process.Wait()
}

// await waits until a GET of a path succeeds.
func (m *testMember) await(path string) {
	m.t.Helper()
	require.Eventually(m.t, func() bool {
		return m.api().Status(http.MethodGet, path, "Accept", ociImage) == http.StatusOK
	}, storeTimeout, 50*time.Millisecond, path)
}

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
	members, _ := startTestCluster(t, 3)
	m := members[2]
	m.kill()
	before := fileSums(t, m.data)
	run := func(args ...string) result { return runCommand(t, append(args, "--data", m.data)...) }

	rescued := filepath.Join(t.TempDir(), "rescued")
	for _, args := range [][]string{
		{"export", rescued, "--verify"}, {"export", rescued + "2", "--accept-loss"}, {"fsck", "--digests"}, {"scrub", "--dry-run"},
		{"ls", "app"}, {"du"}, {"history", "app:latest"}, {"token", "list"}, {"mirror", "blocked"},
	} {
		r := run(args...)
		require.Zero(t, r.status, "%v: %s%s", args, r.out, r.errOut)
		require.Contains(t, r.errOut, "may be out of date", args)
	}
	require.Equal(t, []string{"latest"}, tagsIn(t, filepath.Join(rescued, "app")))

	for want, commands := range map[string][][]string{
		"belongs to a cluster": {{"rm", "app:latest"}, {"fsck", "--repair"}, {"scrub"}, {"node"}, {"serve", "--accept-loss", "--listen", "127.0.0.1:0"}},
		"can still be reached": {{"cluster", "recover"}},
	} {
		for _, args := range commands {
			r := run(args...)
			require.NotZero(t, r.status, args)
			require.Contains(t, r.errOut, want, args)
		}
	}
	require.Equal(t, before, fileSums(t, m.data))

	// If the machine has lost its store, every command gives the same advice, and the advice works.
	require.NoError(t, os.RemoveAll(filepath.Join(m.data, "group-1")))
	for _, args := range [][]string{{"serve"}, {"export", rescued + "3"}, {"cluster", "rejoin", "--export", rescued + "4"}, {"cluster", "recover"}} {
		r := runProgram(t, nil, append(args, "--config", m.config)...)
		require.Contains(t, r.errOut, `run "cluster rejoin --accept-loss" here`, args)
	}
	run("cluster", "rejoin", "--accept-loss").expect(t, 0)
	m.start()
	m.await("/v2/app/manifests/latest")
}

// If the header of a frame in a segment file is damaged, it is unknown which record the frame
// changed. A member that has peers must then refuse to start. However, the only member of a cluster
// starts anyway, as a standalone registry does.
func TestOnlyMemberStartsAfterDamagedFrame(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, image := startTestCluster(t, 1)
	m := members[0]
	m.api().Push("app", registrytest.Index(), "broken", "later", "last")
	m.kill()
	segment := firstSegment(t, m.data)
	content := []byte(filetest.Read(t, segment))
	frame := strings.LastIndex(string(content[:strings.Index(string(content), "tag:app:broken")]), "ELS\x01")
	copy(content[frame+20:], "damage")
	filetest.Write(t, segment, content)
	require.NoError(t, os.RemoveAll(filepath.Join(m.data, "group-1", "index")))

	m.start()
	m.await("/v2/app/manifests/" + image.String())
	m.api().Push("app", registrytest.Index(), "broken", "last")
}

// get sends a GET request. It authenticates with the password, unless the password is empty.
func (m *testMember) get(path, password string) registrytest.Response {
	m.t.Helper()
	return m.api().As("anna", password).Do(http.MethodGet, path, nil, "Accept", ociImage)
}

// restart kills the member, edits its configuration, and starts it again.
func (m *testMember) restart(edit func(string) string) {
	m.t.Helper()
	m.kill()
	filetest.Write(m.t, m.config, edit(filetest.Read(m.t, m.config)))
	m.start()
	m.await("/startupz")
}

// An earlier version allowed the "node" command to change a cluster member's data directory.
// "scrub" detects a member that has diverged in this way.
func TestScrubFindsDivergedMember(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	members, _ := startTestCluster(t, 3)
	r := members[0].run(0, "scrub")
	require.NotContains(t, r.errOut, "not compared")

	m := members[2]
	m.kill()
	identity := filepath.Join(m.data, "cluster.json")
	require.NoError(t, os.Rename(identity, identity+".hidden"))
	mustRun(t, "token", "create", "--for", "robot:outside", "--data", m.data)
	require.NoError(t, os.Rename(identity+".hidden", identity))
	m.start()
	// On a slow machine, the background comparison of the members' records can stop the diverged
	// member before "scrub" does.
	require.Eventually(t, func() bool {
		r = runProgram(t, nil, "scrub", "--config", members[0].config)
		return strings.Contains(runProgram(t, nil, "cluster", "status", "--config", members[0].config).out, "diverged")
	}, storeTimeout, 10*time.Millisecond)
	if !strings.Contains(r.errOut, "not compared") {
		require.Equal(t, 1, r.status, r.errOut)
		require.Contains(t, r.out, "diverged machine")
	}
	require.Equal(t, http.StatusServiceUnavailable, m.get("/v2/app/blobs/"+digest.FromString("{}").String(), "").StatusCode)

	rescued := filepath.Join(t.TempDir(), "rescued")
	m.run(0, "export", rescued)
	require.Equal(t, []string{"latest"}, tagsIn(t, filepath.Join(rescued, "app")))

	members[0].status().Rehearse(t, "cluster-diverged", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "cluster rejoin --export")
		m.run(0, "cluster", "rejoin", "--export", rescued+"2")
		m.kill()
		m.start()
	})
}
