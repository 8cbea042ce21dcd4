//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// containerd never gets the image of a hijacked tag through a mirror with a delay, and no pull
// fails. To let the delay pass, the test restarts the mirror with a shorter one.
func TestMirrorDelaysAHijackedTag(t *testing.T) {
	const name = "upstream.test/team/app:1"
	staysHere(t)
	s3, upstream, containerd := startMinIO(t), serve(t, "--data", t.TempDir()), startContainerd(t)
	address, dir := "127.0.0.1:"+freePort(t), t.TempDir()
	config, data, hosts := filepath.Join(dir, "config.yml"), filepath.Join(dir, "data"), filepath.Join(dir, "hosts")
	require.NoError(t, os.MkdirAll(filepath.Join(hosts, "_default"), 0o700))
	// The mirror is the only host, so that containerd cannot fall back.
	filetest.Write(t, filepath.Join(hosts, "_default", "hosts.toml"), fmt.Sprintf("server = 'http://%s'\n[host]\n", address))

	var mirror *process
	restart := func(program, delay, space string) {
		if mirror != nil {
			mirror.stop()
		}
		text := fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s}}\nbucket: {url: '%s', askowner: false, restore: true}\n", data, bucketURL)
		text += fmt.Sprintf("mirror: {space: %s, registries: [{name: upstream.test, url: 'http://%s', check: 0s, delay: %s}]}\n", space, upstream.addr, delay)
		filetest.Write(t, config, text)
		mirror = startProgram(t, program, s3.env(s3.writer), registryLine, "serve", "--listen", address, "--config", config)
		awaitHTTP(t, mirror.url("/readyz"), http.StatusOK)
	}
	tool := func(args ...string) string {
		return must(t, s3.env(s3.writer), "elliptics-registry", append(args, "--config", config)...)
	}
	image := imageTar(t)
	must(t, nil, "crane", "push", image, upstream.addr+"/team/app:base")
	push := func(label string) string {
		pushed := must(t, nil, "crane", "mutate", "--label", "version="+label, "--tag", upstream.addr+"/team/app:1", upstream.addr+"/team/app:base")
		_, d, _ := strings.Cut(strings.TrimSpace(pushed), "@")
		require.NoError(t, digest.Digest(d).Validate(), pushed)
		return d
	}
	requirePull := func(want string) {
		t.Helper()
		must(t, nil, "ctr", append(containerd, "images", "pull", "--hosts-dir", hosts, "--snapshotter", "native", name)...)
		require.Contains(t, must(t, nil, "ctr", append(containerd, "images", "ls")...), want)
		must(t, nil, "ctr", append(containerd, "images", "rm", "--sync", name)...)
	}
	isCached := func() bool { return strings.Contains(tool("ls"), "upstream.test/team/app") }
	awaitDelays := func() {
		require.Eventually(t, func() bool { return !strings.Contains(tool("mirror", "waiting"), name) }, time.Minute, 200*time.Millisecond)
	}

	restart("elliptics-registry", "3d", "1GiB")
	good := push("good")
	requirePull(good)
	hijacked := push("hijacked")
	requirePull(good)
	waiting := tool("mirror", "waiting", "--json")
	require.Contains(t, waiting, hijacked)

	t.Log("a restart")
	restart("elliptics-registry", "3d", "1GiB")
	requirePull(good)

	t.Log("an eviction")
	require.True(t, isCached())
	restart(hasty, "3d", "1KiB")
	require.Eventually(t, func() bool { return !isCached() }, time.Minute, 200*time.Millisecond)
	restart("elliptics-registry", "3d", "1GiB")
	requirePull(good)

	t.Log("a recovery from the bucket")
	tool("bucket", "sync")
	mirror.kill()
	mirror = nil
	require.NoError(t, os.RemoveAll(data))
	restart("elliptics-registry", "3d", "1GiB")
	require.False(t, isCached())
	require.Equal(t, waiting, tool("mirror", "waiting", "--json"))
	requirePull(good)

	t.Log("upstream returns to the good image")
	must(t, nil, "crane", "tag", upstream.addr+"/team/app@"+good, "1")
	restart("elliptics-registry", "1s", "1GiB")
	requirePull(good)
	awaitDelays()
	requirePull(good)

	t.Log("upstream deletes a second hijacked image, and moves on")
	restart("elliptics-registry", "3d", "1GiB")
	second := push("hijacked again")
	requirePull(good)
	newest := push("0")
	must(t, nil, "crane", "delete", upstream.addr+"/team/app@"+second)
	restart("elliptics-registry", "1s", "1GiB")
	awaitDelays()
	requirePull(newest)

	t.Log("a tag that keeps moving advances")
	for i := range 3 {
		previous := newest
		newest = push(fmt.Sprint(i + 1))
		requirePull(previous)
		awaitDelays()
		requirePull(newest)
	}
	history := tool("history", "--json", name)
	require.Contains(t, history, good)
	require.NotContains(t, history, hijacked)
	require.NotContains(t, history, second)
}
