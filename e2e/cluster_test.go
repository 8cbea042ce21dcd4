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

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// writeConfig writes a configuration file for Elliptics servers, with additional lines under http.
func writeConfig(t *testing.T, elliptics string, http ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.yml")
	text := "version: 0.1\nlog: {level: warn, accesslog: {disabled: true}}\nhttp:\n  secret: of-the-test\n"
	for _, line := range http {
		text += "  " + line + "\n"
	}
	text += "storage:\n  delete: {enabled: true}\n  elliptics: {" + elliptics + "}\n"
	require.NoError(t, os.WriteFile(file, []byte(text), 0o644))
	return file
}

// A registry runs on three single-node groups. One node dies during a push and returns with stale
// data, and then another node dies.
func TestClusterLosesNodes(t *testing.T) {
	t.Parallel()
	nodes, remotes, dirs := make([]*process, 3), make([]string, 3), make([]string, 3)
	run := func(i int, listen string) {
		nodes[i] = runNode(t, "--listen", listen, "--group", fmt.Sprint(i+1), "--data", dirs[i])
	}
	for i := range nodes {
		dirs[i] = t.TempDir()
		run(i, "127.0.0.1:0")
		remotes[i] = nodes[i].addr
	}
	config := writeConfig(t, "nodes: ["+strings.Join(remotes, ", ")+"], groups: [1, 2, 3], waittimeout: 30s, checktimeout: 1s")
	p := serve(t, "--config", config)
	first := mustPushBlob(t, p, "cluster", content(1, 30<<20))

	const size = 64 << 20
	body, killed := content(2, size), false
	second, err := pushBlob(p, "cluster", readerFunc(func(b []byte) (int, error) {
		n, err := body.Read(b)
		if !killed && n > 0 {
			killed = true
			nodes[1].kill()
		}
		return n, err
	}))
	require.NoError(t, err, "a push while one of three nodes dies")
	requireBlob(t, p, "cluster", first, 30<<20)
	requireBlob(t, p, "cluster", second, size)

	listen := func(remote string) string { return strings.TrimSuffix(remote, ":2") }
	run(1, listen(remotes[1]))
	third := mustPushBlob(t, p, "cluster", content(3, 10<<20))
	nodes[0].kill()
	require.Eventually(t, func() bool {
		_, _, err := pullBlob(p, "cluster", first)
		return err == nil
	}, 30*time.Second, 100*time.Millisecond, "the node that came back was not taken back")
	requireBlob(t, p, "cluster", first, 30<<20)
	requireBlob(t, p, "cluster", second, size)
	requireBlob(t, p, "cluster", third, 10<<20)

	// Without a majority, pushes fail with an error that gives the reason.
	nodes[1].kill()
	_, err = pushBlob(p, "cluster", content(4, 1<<20))
	require.ErrorContains(t, err, "503")
	require.ErrorContains(t, err, "1 of 3 groups answered, 2 needed")
	run(0, listen(remotes[0]))
	require.Eventually(t, func() bool {
		_, err := pushBlob(p, "cluster", content(4, 1<<20))
		return err == nil
	}, 30*time.Second, 100*time.Millisecond, "the registry did not recover")
	run(1, listen(remotes[1]))
	requireNoDamage(t, p, "--config", config)
}

// If the storage is unreachable at startup, the registry still starts, answers with a 503 that
// gives the reason, and later recovers.
func TestUnreachableAtStart(t *testing.T) {
	t.Parallel()
	address := "127.0.0.1:" + freePort(t)
	p := serve(t, "--config", writeConfig(t, "nodes: "+address+":2, groups: [1], waittimeout: 2s, checktimeout: 1s"))
	response := p.api(t).Expect(http.StatusServiceUnavailable, http.MethodGet, "/v2/some/manifests/1", nil)
	require.Contains(t, response.Text(), "UNAVAILABLE")
	require.Contains(t, response.Text(), "the storage cannot be reached (0 of 1 groups answered, 1 needed)")
	require.NotEmpty(t, response.Header.Get("Retry-After"))
	requireLog(t, p, address)

	runNode(t, "--listen", address, "--data", t.TempDir())
	require.Eventually(t, func() bool {
		_, err := pushBlob(p, "some", content(1, 100_000))
		return err == nil
	}, 30*time.Second, 100*time.Millisecond, "the registry did not recover")
}

func TestWrongGroup(t *testing.T) {
	t.Parallel()
	node := runNode(t, "--listen", "127.0.0.1:0", "--group", "1", "--data", t.TempDir())
	p := serve(t, "--config", writeConfig(t, "nodes: "+node.addr+", groups: [7]"))
	body := p.api(t).Expect(http.StatusServiceUnavailable, http.MethodGet, "/v2/some/manifests/1", nil).Text()
	require.Contains(t, body, "0 of 1 groups answered, 1 needed")
	requireLog(t, p, "group 7")
	requireLog(t, p, "the connected nodes have groups [1]")
}

func TestBadConfiguration(t *testing.T) {
	t.Parallel()
	for elliptics, want := range map[string]string{
		"nodes: 127.0.0.1:1025:2, grops: [1]": "storage.elliptics.grops: unknown key; did you mean groups?",
		"nodes: 127.0.0.1":                    "storage.elliptics.nodes: remote \"127.0.0.1\": no port",
		"nodes: 127.0.0.1:1025:2, groups: []": "storage.elliptics.groups: bad value",
		"groups: [1]":                         "storage.elliptics.nodes: missing",
	} {
		_, err := command(t, nil, "elliptics-registry", "serve", "--config", writeConfig(t, elliptics))
		require.ErrorContains(t, err, want)
		_, err = command(t, nil, "elliptics-registry", "check-config", writeConfig(t, elliptics))
		require.ErrorContains(t, err, want)
	}
}

// Metrics are served on a separate address, and the registry still shuts down cleanly.
func TestMetrics(t *testing.T) {
	t.Parallel()
	node := runNode(t, "--listen", "127.0.0.1:0", "--data", t.TempDir())
	debug := "127.0.0.1:" + freePort(t)
	p := serve(t, "--config", writeConfig(t, "nodes: "+node.addr, "debug: {addr: '"+debug+"', prometheus: {enabled: true}}"))
	mustPushBlob(t, p, "some", content(1, 100_000))
	body := registrytest.New(t, "http://"+debug).Do(http.MethodGet, "/metrics", nil).Text()
	require.Contains(t, body, "go_goroutines")
	p.stop()
}

// A command that runs alongside a registry connects to that registry's node.
func TestGarbageCollectBesideServe(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	p := serve(t, "--data", data)
	orphan := mustPushBlob(t, p, "repo", content(9, 6<<20))
	image := imageTar(t)
	must(t, nil, "crane", "push", image, p.addr+"/repo:1")

	out := must(t, nil, "elliptics-registry", "garbage-collect", "--data", data)
	require.Contains(t, out, "removed 0 manifests, 0 blobs (0 B), 0 uploads", "it is just pushed")
	requireBlob(t, p, "repo", orphan, 6<<20)
	must(t, nil, "crane", "validate", "--remote", p.addr+"/repo:1")

	_, err := command(t, nil, "elliptics-registry", "serve", "--data", data, "--listen", "127.0.0.1:0")
	require.ErrorContains(t, err, "in use by process")
	p.stop()
	must(t, nil, "elliptics-registry", "garbage-collect", "--data", data)
}

// SIGTERM lets a push in progress finish.
func TestDrain(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	p := serve(t, "--data", data)
	const size = 32 << 20
	body, sent, signalled := content(5, size), 0, false
	u, err := beginUpload(p, "drain")
	require.NoError(t, err)
	require.NoError(t, u.patch(readerFunc(func(b []byte) (int, error) {
		n, err := body.Read(b)
		if sent += n; !signalled && sent > size/2 {
			signalled = true
			require.NoError(t, p.cmd.Process.Signal(os.Interrupt))
		}
		return n, err
	})))
	err = <-p.done
	p.done <- err
	require.NoError(t, err)

	p = serve(t, "--data", data)
	h := p.api(t).Do(http.MethodGet, u.path(), nil).Header
	require.Equal(t, fmt.Sprintf("0-%d", size-1), h.Get("Range"))
}
