//go:build unix

package engine

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// hollowFS reports success for preallocation, but allocates nothing.
type hollowFS struct{ vfs.FS }

type hollowFile struct{ vfs.File }

func (f hollowFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	return hollowFile{file}, err
}

func (hollowFile) Preallocate(int64, int64) error { return nil }

func requireReserve(t *testing.T, dir string, step int64) {
	t.Helper()
	for i := range reserveFiles {
		info, err := os.Stat((&diskReserve{dir: dir}).path(i))
		require.NoError(t, err)
		require.GreaterOrEqual(t, info.Sys().(*syscall.Stat_t).Blocks*512, step)
	}
}

// The files of diskReserve really occupy disk space, even if preallocation does nothing, and even
// after the store's directory was copied.
func TestReserveTakesUpSpace(t *testing.T) {
	const step = 128 << 10
	for name, fs := range map[string]vfs.FS{"set aside": vfs.Default, "written": hollowFS{vfs.Default}} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			a := newDiskReserve(fs, dir, reserveFiles*step, quiet)
			require.False(t, a.exists())
			a.refill(t.Context())
			require.Zero(t, a.missing())
			requireReserve(t, dir, step)

			for _, i := range []int{1, 3} {
				require.NoError(t, os.WriteFile(a.path(i), nil, 0o600))
				require.NoError(t, os.Truncate(a.path(i), step))
			}
			a = newDiskReserve(fs, dir, reserveFiles*step, quiet)
			require.True(t, a.exists())
			require.EqualValues(t, 2*step, a.missing())
			a.refill(t.Context())
			requireReserve(t, dir, step)

			a = newDiskReserve(fs, dir, 2*reserveFiles*step, quiet)
			require.EqualValues(t, reserveFiles*step, a.missing(), "an earlier version has set less aside")
			a.refill(t.Context())
			requireReserve(t, dir, 2*step)
			require.Len(t, mustGlob(t, filepath.Join(dir, "*")), reserveFiles)
		})
	}
}

func mustGlob(t *testing.T, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(pattern)
	require.NoError(t, err)
	return names
}
