package main

import (
	"bufio"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// With --remember, registries and nodes do not mistake the mount point of an unmounted disk for a
// new data directory.
func TestUnmountedDisk(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, words := range [][]string{{"serve", "--listen", "0"}, {"node"}} {
		t.Run(words[0], func(t *testing.T) {
			dir := t.TempDir()
			data, disk, file := filepath.Join(dir, "data"), filepath.Join(dir, "disk"), filepath.Join(dir, "known")
			args := append(words, "--data", data, "--remember", file)
			starts := func() {
				t.Helper()
				cmd := program(t, nil, args...)
				out, err := cmd.StdoutPipe()
				require.NoError(t, err)
				require.NoError(t, cmd.Start())
				lines := bufio.NewScanner(out)
				require.True(t, lines.Scan())
				require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
				for lines.Scan() {
					continue
				}
				require.Zero(t, status(t, cmd.Wait()))
			}
			refused := func() {
				t.Helper()
				r := runProgram(t, nil, args...)
				require.Equal(t, cli.StatusProblems, r.status)
				require.Contains(t, r.errOut, data+" held a store before, but is now empty: mount its disk or restore it; for a new, empty store, or to recover from a bucket, remove "+file)
			}
			starts()
			starts()
			require.NoError(t, os.Rename(data, disk))
			refused()
			require.NoDirExists(t, data)
			require.NoError(t, os.Mkdir(data, 0o700))
			refused()
			require.NoError(t, os.Remove(data))
			require.NoError(t, os.Rename(disk, data)) // simulate mounting the disk
			starts()

			require.NoError(t, os.RemoveAll(data))
			refused()
			require.NoError(t, os.Remove(file))
			starts()

			args = append(words, "--data", disk, "--remember", file) // the store is now at a different path
			starts()
		})
	}
}
