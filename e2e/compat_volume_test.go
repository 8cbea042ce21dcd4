//go:build e2e

package e2e

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
)

func TestCompatBackAndForth(t *testing.T) {
	t.Parallel()
	v := swapVolume{t, t.TempDir()}
	old := v.start("distribution")
	first, deleted := old.push("first", 1, 100), old.push("deleted", 2, 100)

	// The old container still receives pushes after the new one has started.
	current := v.start("elliptics-registry")
	require.Equal(t, http.StatusAccepted, current.status(http.MethodDelete, swapRepository+"manifests/"+deleted.digest))
	old.push("new-wins", 3, 100)
	current.push("old-wins", 4, 100)
	want := map[string]*image{"first": first, "deleted": nil, deleted.digest: nil}
	want["overlap"] = old.push("overlap", 5, 100)
	want["new-wins"] = current.push("new-wins", 6, 100)
	old.kill()

	// A rolling update waits for the lock.
	next := v.begin("elliptics-registry")
	requireLog(t, next.process, "waits for another process")
	require.Equal(t, http.StatusOK, next.status(http.MethodGet, "/"))
	require.Equal(t, http.StatusServiceUnavailable, next.status(http.MethodGet, "/v2/"))
	current.stop()
	require.NoError(t, next.await())
	next.requireImages(want)
	next.push("first", 7, 100)
	next.stop()

	old = v.start("distribution")
	old.requireImages(map[string]*image{"first": first, "deleted": deleted, "old-wins": nil})
	want["old-wins"] = old.push("old-wins", 8, 100)
	old.push("first", 1, 100) // Only the time of the link changes.
	old.kill()
	v.start("elliptics-registry").requireImages(want)
}

func TestCompatBackupOfTheVolume(t *testing.T) {
	t.Parallel()
	v, backup := swapVolume{t, smallDisk(t, 400<<20)}, filepath.Join(t.TempDir(), "backup.tar")
	want := v.fill(1, 100)
	c := v.start("elliptics-registry")
	want["0"] = c.push("0", 1, 100)
	c.stop()
	must(t, nil, "tar", "-C", v.dir, "--exclude", "elliptics-registry/*/reserve-*", "-cf", backup, ".")
	c = v.start("elliptics-registry")
	c.push("small", 2, 100)
	c.push("in-the-next-file", 3, 12<<20)
	c.stop()
	restore := func(v swapVolume) (status string) {
		must(t, nil, "tar", "-C", v.dir, "-xf", backup)
		c = v.start("elliptics-registry")
		return fmt.Sprint(problemtest.Registry{URL: c.url("")}.Status(t))
	}

	status := restore(v)
	require.Contains(t, status, "storage-records-lost")
	require.NotContains(t, status, "distribution-files-removable")
	require.Contains(t, restore(swapVolume{t, t.TempDir()}), "distribution-files-removable")
	c.requireImages(want)
}

func (v swapVolume) fill(images int, size int64) map[string]*image {
	old := v.start("distribution")
	defer old.kill()
	want := make(map[string]*image)
	for i := range images {
		want[fmt.Sprint(i)] = old.push(fmt.Sprint(i), byte(i), size)
	}
	return want
}

// A single image is measured so quickly that the store is still creating its reserve when the start
// is refused.
func TestCompatRefusedStartReturnsDiskSpace(t *testing.T) {
	t.Parallel()
	v := swapVolume{t, smallDisk(t, 2<<30)}
	want := v.fill(1, 100)
	layer := digest.Digest(want["0"].blobs[1].digest)
	sparse := distpath.BlobData(distpath.Digest{Algorithm: "sha256", Hex: layer.Encoded()})
	require.NoError(t, os.Truncate(filepath.Join(v.dir, sparse), 4<<30))
	before := usedBytes(t, v.dir)
	for range 5 {
		require.ErrorContains(t, v.begin("elliptics-registry").await(), "free); enlarge it")
		require.Less(t, usedBytes(t, v.dir), before+8<<20)
	}
}

func usedBytes(t *testing.T, dir string) uint64 {
	var s syscall.Statfs_t
	require.NoError(t, syscall.Statfs(dir, &s))
	return (s.Blocks - s.Bfree) * uint64(s.Bsize)
}

func TestCompatImportSurvivesKillsAndFullDisk(t *testing.T) {
	t.Parallel()
	v := swapVolume{t, smallDisk(t, 400<<20)}
	resize := func(size uint64) error {
		return syscall.Mount("tmpfs", v.dir, "tmpfs", syscall.MS_REMOUNT, fmt.Sprint("size=", size))
	}
	want := v.fill(24, 12<<20)
	files := v.oldFiles()
	require.ErrorContains(t, v.begin("elliptics-registry").await(), "free); enlarge it")

	require.NoError(t, resize(1<<30))
	full := v.begin("elliptics-registry")
	requireLog(t, full.process, "importing the images")
	require.NoError(t, full.cmd.Process.Signal(syscall.SIGSTOP))
	require.Eventually(t, func() bool { return resize(usedBytes(t, v.dir)+8<<20) == nil }, startTimeout, time.Millisecond)
	require.NoError(t, full.cmd.Process.Signal(syscall.SIGCONT))
	// The import retries for up to 35 seconds, which is longer than await waits.
	require.Eventually(t, func() bool { return len(full.ready)+len(full.done) > 0 }, 4*startTimeout, 50*time.Millisecond)
	err := full.await()
	t.Log("stopped by the full disk:", err != nil)
	if err != nil { // On a busy machine, the import may finish before the disk shrinks.
		require.ErrorContains(t, err, "enlarge it")
	}
	full.kill()

	require.NoError(t, resize(1<<30))
	for range 4 {
		c := v.begin("elliptics-registry")
		var status int
		for deadline := time.Now().Add(startTimeout); status == 0 && time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
			status = c.status(http.MethodGet, swapRepository+"manifests/23")
		}
		require.Contains(t, []int{http.StatusServiceUnavailable, http.StatusOK}, status)
		require.Equal(t, http.StatusOK, c.status(http.MethodGet, "/"))
		c.kill()
		t.Logf("killed after status %d, with %d MiB on the disk", status, usedBytes(t, v.dir)>>20)
	}
	v.start("elliptics-registry").requireImages(want)
	require.Equal(t, files, v.oldFiles())
}

var compatGiB = flag.Int64("compat.gib", 0, "the size of the volume that TestCompatImportSpeed imports, in GiB")

// This benchmark compares the first start with a copy of the volume, both from a cold cache.
func TestCompatImportSpeed(t *testing.T) {
	if *compatGiB == 0 {
		t.Skip("needs -compat.gib")
	}
	v := swapVolume{t, t.TempDir()}
	want := v.fill(256, *compatGiB<<30/256)
	files, copied := filepath.Join(v.dir, "docker"), t.TempDir()
	measure := func(name string, run func() *exec.Cmd) {
		must(t, nil, "sync")
		must(t, nil, "find", files, "-name", "data", "-exec", "dd", "if={}", "iflag=nocache", "count=0", "status=none", ";")
		began := time.Now()
		state := run().ProcessState
		t.Logf("%s: %v, user %v, system %v", name, time.Since(began), state.UserTime(), state.SystemTime())
	}
	measure("cp -r and sync", func() *exec.Cmd {
		cmd := exec.Command("sh", "-c", `cp -r --reflink=never "$0" "$1" && sync`, files, copied)
		require.NoError(t, cmd.Run())
		return cmd
	})
	require.NoError(t, os.RemoveAll(copied))
	measure("import", func() *exec.Cmd {
		c := v.begin("elliptics-registry")
		require.Eventually(t, func() bool { return listeningLine.MatchString(c.output()) }, 30*time.Minute, 50*time.Millisecond)
		t.Logf("peak memory: %d MiB", c.peakMemory()>>20)
		c.stop()
		return c.cmd
	})
	v.start("elliptics-registry").requireImages(map[string]*image{"0": want["0"], "255": want["255"]})
}
