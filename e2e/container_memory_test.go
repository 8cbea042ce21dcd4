//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

// In a cgroup of 256 MiB, 200 clients each push a layer and pull it, all at once. The kernel must
// not kill the registry, and the only permitted error is 503.
func TestSmallContainer(t *testing.T) {
	t.Parallel()
	const clients, layerSize, limit = 200, 5 << 20, 256 << 20
	enter := `echo $$ > "$0" && exec "$@"`
	cmd := exec.Command("sh", "-c", enter, filepath.Join(newCgroup(t, limit), "cgroup.procs"),
		program(t, "elliptics-registry"), "serve", "--data", t.TempDir(), "--listen", "127.0.0.1:"+freePort(t))
	p, err := launch(t, registryLine, cmd)
	require.NoError(t, err)

	var busy atomic.Int64
	var g errgroup.Group
	for i := range clients {
		g.Go(func() error {
			err := pushAndPull(p, byte(i), layerSize)
			if err != nil && strings.Contains(err.Error(), "503 Service Unavailable") {
				busy.Add(1)
				return nil
			}
			return err
		})
	}
	require.NoError(t, g.Wait())
	peak := p.peakMemory()
	t.Logf("peak RSS: %d MiB; %d clients were told to retry", peak>>20, busy.Load())
	require.Less(t, busy.Load(), int64(clients/2))
	// The cgroup is not charged for the program's code if another process has read it first.
	require.Less(t, peak, int64(limit))
}

func pushAndPull(p *process, seed byte, size int64) error {
	pushed, err := pushBlob(p, "crowd", content(seed, size))
	if err != nil {
		return err
	}
	pulled, _, err := pullBlob(p, "crowd", pushed)
	if err == nil && pulled != pushed {
		return fmt.Errorf("pushed %s, but pulled %s", pushed, pulled)
	}
	return err
}

// newCgroup creates a cgroup with a memory limit in bytes, and returns its directory. It skips the
// test if the user may not create cgroups.
func newCgroup(t *testing.T, limit int64) string {
	t.Helper()
	own, err := os.ReadFile("/proc/self/cgroup")
	require.NoError(t, err)
	// With cgroup v2, a cgroup that has processes cannot limit its children, so the new cgroup
	// cannot be a child of the test's own.
	parent, limitFile := "/sys/fs/cgroup", "memory.max"
	if v1 := regexp.MustCompile(`(?m)^\d+:memory:(.*)$`).FindSubmatch(own); v1 != nil {
		parent, limitFile = "/sys/fs/cgroup/memory"+string(v1[1]), "memory.limit_in_bytes"
	}
	dir, err := os.MkdirTemp(parent, "elliptics-registry-test-")
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		t.Skipf("creating a cgroup needs root, and a writable /sys/fs/cgroup: %v", err)
	}
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.Remove(dir)) })
	require.NoError(t, os.WriteFile(filepath.Join(dir, limitFile), fmt.Append(nil, limit), 0o600))
	return dir
}
