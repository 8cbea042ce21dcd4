//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// watched is a registry on three nodes, with metrics.
type watched struct {
	*process
	t       *testing.T
	config  string
	metrics string
	nodes   [3]*process
	dirs    [3]string
	pushes  int
}

func newWatched(t *testing.T, dirs [3]string) *watched {
	t.Helper()
	w := &watched{t: t, dirs: dirs, metrics: "127.0.0.1:" + freePort(t)}
	remotes := make([]string, 3)
	for i := range w.nodes {
		w.runNode(i, "127.0.0.1:0")
		remotes[i] = w.nodes[i].addr
	}
	w.config = writeConfig(t, "nodes: ["+strings.Join(remotes, ", ")+"], groups: [1, 2, 3], waittimeout: 10s, checktimeout: 1s",
		"debug: {addr: "+w.metrics+", prometheus: {enabled: true}}")
	w.process = serve(t, "--config", w.config)
	return w
}

func (w *watched) runNode(i int, listen string) {
	w.nodes[i] = runNode(w.t, "--listen", listen, "--group", fmt.Sprint(i+1), "--data", w.dirs[i])
}

// restart restarts nodes at their old addresses, and waits until the registry is healthy.
func (w *watched) restart(nodes ...int) {
	w.t.Helper()
	for _, i := range nodes {
		w.runNode(i, strings.TrimSuffix(w.nodes[i].addr, ":2"))
	}
	w.becomes(`"status":"ok"`)
}

// becomes waits until the response of /readyz contains text.
func (w *watched) becomes(text string) {
	w.t.Helper()
	require.Eventually(w.t, func() bool {
		body := w.api(w.t).Do(http.MethodGet, "/readyz", nil).Text()
		return strings.Contains(body, text)
	}, startTimeout, 50*time.Millisecond, text)
}

// use pushes and pulls a small blob, and reports whether both succeeded.
func (w *watched) use() bool {
	w.t.Helper()
	w.pushes++
	digest, err := pushBlob(w.process, "watched", strings.NewReader(fmt.Sprint("push ", w.pushes)))
	if err != nil {
		return false
	}
	status := w.api(w.t).Do(http.MethodGet, "/v2/watched/blobs/"+digest, nil).StatusCode
	return status == http.StatusOK
}

// film starts a recording of the registry's metrics. The recording begins with ten steps in which
// the registry is healthy.
func (w *watched) film(t *testing.T, step time.Duration) *film {
	t.Helper()
	f := newFilm(t, w.metrics, step)
	for range 10 {
		require.True(t, w.use())
		f.take(1)
	}
	f.fires()
	return f
}

// collect runs garbage collection, and makes the registry read the result immediately. On its own,
// the registry would take up to half an hour to read the result.
func (w *watched) collect() error {
	w.t.Helper()
	_, err := command(w.t, nil, "elliptics-registry", "garbage-collect", "--config", w.config)
	w.learn(w.t)
	return err
}

// learn restarts the registry, so that it reads the results of maintenance commands immediately.
func (w *watched) learn(t *testing.T) {
	t.Helper()
	w.stop()
	w.process = serve(w.t, "--config", w.config)
	for _, known := range []string{"review_last_success_timestamp_seconds", `check_last_run_problems{command="scrub",state="left"}`} {
		require.Eventually(t, func() bool {
			r, err := registrytest.New(t, "http://"+w.metrics).Try(http.MethodGet, "/metrics", nil)
			return err == nil && strings.Contains(r.Text(), "\nelliptics_registry_"+known+" ")
		}, startTimeout, 50*time.Millisecond, known)
	}
}

// damage corrupts the stored content that has the given size, by overwriting that content in all
// groups.
func (w *watched) damage(t *testing.T, size int) {
	t.Helper()
	other := filepath.Join(t.TempDir(), "other")
	require.NoError(t, os.WriteFile(other, make([]byte, size), 0o600))
	damaged := 0
	list := must(t, nil, "elliptics-registry", "elliptics", "iterate", "--json", "--config", w.config)
	for line := range strings.Lines(list) {
		var record struct {
			ID        string
			Group     uint32
			Size      int
			UserFlags uint64 `json:"user_flags"`
		}
		require.NoError(t, json.Unmarshal([]byte(line), &record), line)
		if record.Size < size || record.Size > size+4096 {
			continue
		}
		must(t, nil, "elliptics-registry", "elliptics", "write", "--config", w.config, "--group", fmt.Sprint(record.Group), "--id", record.ID, other,
			"--user-flags", fmt.Sprint(record.UserFlags))
		damaged++
	}
	require.Positive(t, damaged)
}

// Each alert in deploy/monitoring fires when its condition occurs, and not before.
func TestAlerts(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, 200<<20)
	w := newWatched(t, [3]string{t.TempDir(), t.TempDir(), filepath.Join(disk, "data")})
	for _, check := range []string{"garbage-collect", "fsck", "scrub"} {
		must(t, nil, "elliptics-registry", check, "--config", w.config)
	}
	w.learn(t)

	t.Run("a group is unreachable", func(t *testing.T) {
		f := w.film(t, time.Minute)
		w.nodes[1].kill()
		w.becomes(`{"group":2,"state":"away"}`)
		f.take(4)
		f.fires()
		for range 13 {
			require.True(t, w.use(), "the registry tolerates the loss of one group of three")
			f.take(10)
		}
		f.fires("RegistryGroupAway", "RegistryGroupMissesWrites", "RegistryNodeAway")
		f.play()
	})
	t.Run("the majority is unreachable", func(t *testing.T) {
		w.nodes[0].kill()
		w.becomes(`"status":"unavailable"`)
		f := newFilm(t, w.metrics, time.Minute)
		for range 10 {
			require.False(t, w.use())
			f.take(1)
		}
		f.fires("RegistryErrors", "RegistryGroupAway", "RegistryNodeAway", "RegistryNotReady", "RegistryQuorumFailures")
		f.play()
		w.restart(0, 1)
	})
	t.Run("a node hangs", func(t *testing.T) {
		f := w.film(t, time.Minute)
		require.NoError(t, w.nodes[1].cmd.Process.Signal(syscall.SIGSTOP))
		require.True(t, w.use())
		w.becomes(`{"group":2,"state":"away"}`)
		w.becomes("unreachable nodes: 1")
		f.lasting = true
		f.take(15)
		f.fires("RegistryGroupAway", "RegistryGroupLags", "RegistryNodeAway")
		f.play()
		require.NoError(t, w.nodes[1].cmd.Process.Signal(syscall.SIGCONT))
		w.becomes(`"status":"ok"`)
	})
	t.Run("nothing is collected", func(t *testing.T) {
		f := w.film(t, time.Hour)
		f.take(20)
		require.NoError(t, w.collect())
		f.take(20)
		f.fires()
		w.nodes[1].kill()
		w.becomes(`{"group":2,"state":"away"}`)
		require.Error(t, w.collect(), "it needs all groups")
		f.take(40)
		f.fires("RegistryGarbageStays", "RegistryGroupAway", "RegistryNodeAway")
		f.play()
		w.restart(1)
	})
	t.Run("scrub is overdue", func(t *testing.T) {
		f := w.film(t, time.Hour)
		f.take(44 * 24)
		require.NoError(t, w.collect())
		f.take(1)
		f.fires()
		f.take(30)
		f.fires("RegistryScrubOverdue")
		f.play()
	})
	t.Run("a disk is full", func(t *testing.T) {
		f := w.film(t, time.Minute)
		for i := range 20 {
			_, err := pushBlob(w.process, "large", content(byte(i), 10<<20))
			require.NoError(t, err, "two of three groups have room")
		}
		f.take(5)
		f.fires("RegistryGroupFull")
		f.play()
		require.NoError(t, syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, "size=1g"))
		mustPushBlob(t, w.process, "large", content(99, 10<<20))
		w.becomes(`"status":"ok"`)
	})
	t.Run("content is lost", func(t *testing.T) {
		f := w.film(t, time.Minute)
		digest := mustPushBlob(t, w.process, "lost", content(100, 1<<20))
		layer := blobSource{digest: digest, size: 1 << 20}.descriptor("application/octet-stream")
		manifest := registrytest.JSON(manifestType, registrytest.ManifestOf(layer, layer))
		w.api(t).Push("lost", registrytest.Manifest{Blob: manifest})
		w.damage(t, 1<<20)
		_, _, err := pullBlob(w.process, "lost", digest)
		require.Error(t, err, "no group has it")
		f.take(1)
		f.fires("RegistryContentLost")
		out, err := command(t, nil, "elliptics-registry", "fsck", "--repair", "--config", w.config)
		require.Error(t, err, "an image lacks it, and it cannot be repaired: %s", out)
		w.learn(t)
		f.take(1)
		f.fires("RegistryContentLost", "RegistryProblemsLeft")
		f.play()
		_, err = pushBlob(w.process, "lost", content(100, 1<<20))
		require.NoError(t, err, "that is the way out")
		must(t, nil, "elliptics-registry", "fsck", "--repair", "--config", w.config)
		w.learn(t)
	})
	t.Run("the registry is unreachable", func(t *testing.T) {
		f := w.film(t, time.Minute)
		w.kill()
		f.take(1)
		f.fires()
		f.take(3)
		f.fires("RegistryDown")
		f.play()
	})
}

// The alerts about the embedded node's disk fire correctly.
func TestAlertsOfEmbeddedNode(t *testing.T) {
	t.Parallel()
	outer, dir := smallDisk(t, 150<<20), t.TempDir()
	image := filetest.Write(t, filepath.Join(outer, "image"), "")
	require.NoError(t, os.Truncate(image, 300<<20)) // larger than the backing disk, so that writes fail late, as on a broken disk
	must(t, nil, "mkfs.ext4", "-q", "-O", "^has_journal", image)
	must(t, nil, "mount", "-o", "loop", image, dir)
	t.Cleanup(func() { must(t, nil, "umount", "--lazy", dir) })
	metrics := "127.0.0.1:" + freePort(t)
	config := writeConfig(t, "embedded: "+filepath.Join(dir, "data"), "debug: {addr: "+metrics+", prometheus: {enabled: true}}")
	p := serve(t, "--config", config)
	f := newFilm(t, metrics, time.Minute)
	f.take(10)
	f.fires()
	var disk syscall.Statfs_t
	require.NoError(t, syscall.Statfs(dir, &disk))
	other, err := os.Create(filepath.Join(dir, "other"))
	require.NoError(t, err)
	require.NoError(t, syscall.Fallocate(int(other.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize*19/20))
	require.NoError(t, other.Close())
	f.take(12)
	f.fires("RegistryDiskNearlyFull")
	problemtest.Registry{URL: "http://" + p.addr}.Rehearse(t, "storage-nearly-full", func(problem.Problem) { require.NoError(t, os.Remove(other.Name())) })
	f.take(1)
	f.fires()
	broken := false
	for i := 0; i < 30 && !broken; i++ {
		_, err := pushBlob(p, "large", content(byte(i), 10<<20))
		broken = err != nil
	}
	require.True(t, broken)
	f.take(1)
	f.fires("RegistryStoreReadOnly")
	f.play()
}

// smallDisk mounts a separate file system of the given size, and returns its path.
func smallDisk(t *testing.T, size int) string {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d", size)), "this test needs to mount a small file system")
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}
