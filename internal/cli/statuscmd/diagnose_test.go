package statuscmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestSilentRegistryIsExplained(t *testing.T) {
	t.Parallel()
	require.ErrorContains(t, explainSilence(context.DeadlineExceeded, ""), "limit of open files")
	require.ErrorContains(t, explainSilence(syscall.ECONNREFUSED, ""), "start the registry")
	require.Equal(t, io.EOF, explainSilence(io.EOF, ""))

	proc := t.TempDir()
	data, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	process := filepath.Join(proc, "42")
	require.NoError(t, os.MkdirAll(filepath.Join(process, "fd"), 0o700))
	for fd := range 8 {
		require.NoError(t, os.Symlink(filepath.Join(data, "file"), filepath.Join(process, "fd", fmt.Sprint(fd))))
	}
	write := func(name, text string) {
		filetest.Write(t, filepath.Join(process, name), text)
	}
	write("limits", "Max open files            1024                 4096                 files\n")
	require.Empty(t, diagnoseProcess(proc, data))
	write("limits", "Max open files            8                    4096                 files\n")
	require.Contains(t, diagnoseProcess(proc, data), "process 42 has reached its limit of 8 open files")
	require.Empty(t, diagnoseProcess(proc, t.TempDir()), "the process belongs to another directory")
	write("status", "State:\tT (stopped)\n")
	require.Contains(t, diagnoseProcess(proc, data), "kill -CONT 42")
}
