package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	// largeImages names the environment variable that sets the number of images, which must be at
	// least 200. Each image has nine layers of its own and one shared layer. largeData names the
	// variable that sets a data directory. That directory is filled once and kept for later runs,
	// and the commands work on a copy of it.
	largeImages = "LARGE_REGISTRY"
	largeData   = "LARGE_REGISTRY_DATA"
	// largeReview names an environment variable that is set in the child process that runs
	// TestLargeReview.
	largeReview = "LARGE_REGISTRY_REVIEW"

	// enoughMemory is the memory limit for garbage collection and fsck, regardless of the
	// registry's size.
	enoughMemory = 150 << 20
	largeDeleted = 100
)

// Maintenance commands need no more memory for a large registry than for a small one, and garbage
// collection reads an amount of data that is proportional to the number of deleted images. The node
// and each command run in separate processes.
func TestLargeRegistry(t *testing.T) {
	many, err := strconv.Atoi(os.Getenv(largeImages))
	if err != nil {
		t.Skipf("%s=100000 runs it, for an hour or so", largeImages)
	}
	dir := os.Getenv(largeData)
	if dir == "" {
		dir = filepath.Join(t.TempDir(), "data")
	}
	begun := time.Now()
	clitest.WithImageStore(t, dir, func() time.Time { return time.Now().Add(-20 * 24 * time.Hour) }, nil, func(store *images.Store) { fillLarge(t, store, many) })
	t.Logf("filled with %d images in %s", many, time.Since(begun).Round(time.Second))
	if os.Getenv(largeData) != "" {
		dir = copyDir(t, dir)
	}

	node := forLong(context.Background(), clitest.Program(t, nil, "node", "--data", dir, "--sync", "none")) // the node is stopped below
	out, err := node.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, node.Start())
	t.Cleanup(func() {
		_ = node.Process.Signal(os.Interrupt)
		require.NoError(t, node.Wait())
	})
	_, err = out.Read(make([]byte, 1)) // wait until the node is ready
	require.NoError(t, err)

	for _, args := range [][]string{{"garbage-collect", "--quiet"}, {"du"}, {"fsck"}} {
		runLarge(t, clitest.Program(t, nil, append(args, "--data", dir)...), "")
	}
	review := clitest.Program(t, []string{largeReview + "=" + dir}, "-test.run=^TestLargeReview$", "-test.v", "-test.timeout=0")
	review.Env = review.Env[1:] // drop asProgram, so that the child runs as a test
	reads := 0
	said := runLarge(t, review, "read ")
	_, err = fmt.Sscanf(said, "read %d records", &reads)
	require.NoError(t, err, said)
	// About half of the reads are a fixed cost: each of the 200 collection runs reads some lists
	// even if it has nothing to do.
	require.Less(t, reads, 2000*largeDeleted)
}

// forLong returns a copy of cmd without the deadline that the function named program sets.
func forLong(ctx context.Context, cmd *exec.Cmd) *exec.Cmd {
	long := exec.CommandContext(ctx, cmd.Path, cmd.Args[1:]...)
	long.Dir = cmd.Dir
	long.Env = cmd.Env
	return long
}

// runLarge runs a command, requires it to succeed, and monitors its memory use. It returns the part
// of the output that begins with marker.
func runLarge(t *testing.T, tool *exec.Cmd, marker string) string {
	t.Helper()
	cmd := forLong(t.Context(), tool)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	begun := time.Now()
	require.NoError(t, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	peak := int64(0)
	for {
		select {
		case err := <-ended:
			require.NoError(t, err, out.String())
			t.Logf("%s: %s, %d MiB\n%s", cmd.Args[1], time.Since(begun).Round(100*time.Millisecond), peak>>20, out.String())
			assert.Less(t, peak, int64(enoughMemory), cmd.Args[1])
			at := strings.Index(out.String(), marker)
			require.GreaterOrEqual(t, at, 0, out.String())
			return out.String()[at:]
		case <-time.After(20 * time.Millisecond):
			b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid)) // the process may have exited
			for line := range strings.Lines(string(b)) {
				var kib int64
				if n, _ := fmt.Sscanf(line, "VmHWM: %d kB", &kib); n == 1 {
					peak = max(peak, kib<<10)
				}
			}
		}
	}
}

// TestLargeReview runs as a child process of TestLargeRegistry. It deletes images and advances the
// clock until their unshared blobs have been collected.
func TestLargeReview(t *testing.T) {
	dir := os.Getenv(largeReview)
	if dir == "" {
		t.Skip("a part of TestLargeRegistry")
	}
	memory.TuneCollector() // as "garbage-collect" does
	var ahead atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	var reads atomic.Int64
	count := func(ctx context.Context, op string, _ uint32, _ string) (context.Context, func(error)) {
		if op == "read" {
			reads.Add(1)
		}
		return ctx, func(error) {}
	}
	clitest.WithImageStore(t, dir, now, count, func(store *images.Store) {
		ctx := t.Context()
		tags, _, err := store.Tags(ctx, "r", "", 1_000_000)
		require.NoError(t, err)
		for i := range largeDeleted {
			m, err := store.Tagged(ctx, "r", tags[i*len(tags)/largeDeleted])
			require.NoError(t, err)
			require.NoError(t, imagestest.DeleteManifest(ctx, store, "r", m.Digest, ""))
		}
		reads.Store(0)
		begun := time.Now()
		var sum gc.Result
		for range 8 * 25 { // enough hourly runs to collect the manifests, and then what they refer to
			ahead.Add(int64(time.Hour))
			r, err := gc.New(store, gc.Options{}).Run(ctx, gc.RunOptions{})
			require.NoError(t, err)
			_, err = gc.New(store, gc.Options{}).EmptyTrash(ctx)
			require.NoError(t, err)
			sum.Erased += r.Erased
			sum.Blobs += r.Blobs
		}
		require.Equal(t, largeDeleted, sum.Erased)
		require.GreaterOrEqual(t, sum.Blobs, 9*largeDeleted, "more if a fill was interrupted")
		fmt.Printf("read %d records of %d images in %s\n", reads.Load(), len(tags), time.Since(begun).Round(100*time.Millisecond))
	})
}

// fillLarge pushes images of eleven blobs each, two of which all images share. It resumes where an
// earlier run stopped.
func fillLarge(t *testing.T, store *images.Store, many int) {
	t.Helper()
	const atOnce = 64
	there, _, err := store.Tags(t.Context(), "r", "", 1_000_000)
	if err != nil {
		require.ErrorIs(t, err, images.ErrNameUnknown)
	}
	first := max(len(there)-atOnce, 0)
	if first >= many-atOnce {
		return
	}
	ctx := t.Context()
	push := func(b registrytest.Blob) error {
		_, err := store.PutBlob(ctx, "r", bytes.NewReader(b.Content), b.Digest, "")
		return err
	}
	settings, base := registrytest.Config("{}"), registrytest.Layer("base")
	require.NoError(t, push(settings))
	require.NoError(t, push(base))
	var g errgroup.Group
	g.SetLimit(atOnce)
	for i := first; i < many; i++ {
		g.Go(func() error {
			layers := []registrytest.Blob{base}
			for n := range 9 {
				layer := registrytest.Layer(fmt.Sprintf("layer %d of %d", n, i))
				if err := push(layer); err != nil {
					return err
				}
				layers = append(layers, layer)
			}
			content := registrytest.NewManifest(settings, layers...).Content
			_, err := store.PutManifest(ctx, "r", images.PutManifest{Content: content, Tags: []string{fmt.Sprint("v", i)}})
			return err
		})
	}
	require.NoError(t, g.Wait())
}

// copyDir copies a data directory that is not in use.
func copyDir(t *testing.T, from string) string {
	to := filepath.Join(t.TempDir(), "data")
	require.NoError(t, os.CopyFS(to, os.DirFS(from)))
	return to
}
