package main

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

// testMember is one process of a cluster on loopback addresses.
type testMember struct {
	t                  *testing.T
	data, config, base string
	process            *exec.Cmd
}

// startTestCluster starts n members, and pushes the image app:latest.
func startTestCluster(t *testing.T, n int) (members []*testMember, image digest.Digest) {
	t.Helper()
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	require.NoError(t, os.WriteFile(secret, []byte(runProgram(t, nil, "cluster", "secret").out), 0o600))
	var listeners []net.Listener
	var addresses []string
	for range 2 * n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		listeners, addresses = append(listeners, l), append(addresses, l.Addr().String())
	}
	for _, l := range listeners {
		require.NoError(t, l.Close())
	}
	for i := range n {
		m := &testMember{t: t, data: filepath.Join(dir, fmt.Sprint("reg", i+1)), base: "http://" + addresses[n+i]}
		m.config = m.data + ".yml"
		require.NoError(t, os.WriteFile(m.config, fmt.Appendf(nil, "version: 0.1\nhttp: {addr: %q}\nstorage: {elliptics: {embedded: %q, secret: %q, clusterlisten: %q, cluster: %q}}\n",
			addresses[n+i], m.data, secret, addresses[i], strings.Join(addresses[:n], ",")), 0o600))
		m.start()
		members = append(members, m)
	}
	for _, m := range members {
		m.await("/readyz")
	}
	c := &client{t: t, base: members[0].base}
	config, layer := c.blob("app", "{}"), c.blob("app", strings.Repeat("layer", 50_000))
	manifest := fmt.Sprintf(`{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":%q,"size":%d},"layers":[{"mediaType":%q,"digest":%q,"size":%d}]}`,
		ociImage, config.Digest, config.Size, layer.MediaType, layer.Digest, layer.Size)
	c.do("PUT", "/v2/app/manifests/latest", ociImage, manifest, http.StatusCreated)
	for _, m := range members {
		m.await("/v2/app/manifests/latest")
		m.await("/v2/app/blobs/" + layer.Digest.String())
	}
	return members, digest.FromString(manifest)
}

func (m *testMember) start() {
	exe, err := os.Executable()
	require.NoError(m.t, err)
	m.process = exec.Command(exe, "serve", "--config", m.config)
	m.process.Env = environment(filepath.Dir(m.config))
	require.NoError(m.t, m.process.Start())
	m.t.Cleanup(m.kill)
}

func (m *testMember) kill() {
	_ = m.process.Process.Kill() // It may have ended already.
	_ = m.process.Wait()
}

// await waits until a GET of a path succeeds.
func (m *testMember) await(path string) {
	m.t.Helper()
	require.Eventually(m.t, func() bool {
		r, _ := http.NewRequestWithContext(m.t.Context(), http.MethodGet, m.base+path, nil)
		r.Header.Set("Accept", ociImage)
		resp, err := http.DefaultClient.Do(r)
		return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
	}, storePatience, 50*time.Millisecond, path)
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

// A stopped member can be read. No command changes its files, whether it succeeds or is refused.
func TestCommandsOnStoppedMember(t *testing.T) {
	t.Parallel()
	members, _ := startTestCluster(t, 3)
	m := members[2]
	m.kill()
	before := fileSums(t, m.data)
	run := func(args ...string) result { return runProgram(t, nil, append(args, "--data", m.data)...) }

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
}

// A frame with a damaged header hides which record it changed. A member with peers must not start then,
// but the only member of a cluster continues, as a standalone registry does.
func TestOnlyMemberStartsAfterDamagedFrame(t *testing.T) {
	t.Parallel()
	members, image := startTestCluster(t, 1)
	m := members[0]
	c := &client{t: t, base: m.base}
	const index = `{"schemaVersion":2,"mediaType":"` + ociIndex + `","manifests":[]}`
	for _, tag := range []string{"broken", "later", "last"} {
		c.do("PUT", "/v2/app/manifests/"+tag, ociIndex, index, http.StatusCreated)
	}
	m.kill()
	segments, err := filepath.Glob(filepath.Join(m.data, "group-1", "*.seg"))
	require.NoError(t, err)
	content, err := os.ReadFile(segments[0])
	require.NoError(t, err)
	frame := strings.LastIndex(string(content[:strings.Index(string(content), "tag:app:broken")]), "ELS\x01")
	copy(content[frame+20:], "damage")
	require.NoError(t, os.WriteFile(segments[0], content, 0o600))
	require.NoError(t, os.RemoveAll(filepath.Join(m.data, "group-1", "index")))

	m.start()
	m.await("/v2/app/manifests/" + image.String())
	for _, tag := range []string{"broken", "last"} {
		c.do("PUT", "/v2/app/manifests/"+tag, ociIndex, index, http.StatusCreated)
	}
}
