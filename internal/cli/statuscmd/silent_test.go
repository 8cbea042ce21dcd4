//go:build unix

package statuscmd_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/statuscmd"
)

func TestSilentRegistryIsExplained(t *testing.T) {
	t.Parallel()
	require.ErrorContains(t, statuscmd.ExplainSilence(context.DeadlineExceeded, ""), "limit of open files")
	require.ErrorContains(t, statuscmd.ExplainSilence(syscall.ECONNREFUSED, ""), "start the registry")
	require.Equal(t, io.EOF, statuscmd.ExplainSilence(io.EOF, ""))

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
	require.Empty(t, statuscmd.DiagnoseProcess(proc, data))
	write("limits", "Max open files            8                    4096                 files\n")
	require.Contains(t, statuscmd.DiagnoseProcess(proc, data), "process 42 has reached its limit of 8 open files")
	require.Empty(t, statuscmd.DiagnoseProcess(proc, t.TempDir()), "the process belongs to another directory")
	write("status", "State:\tT (stopped)\n")
	require.Contains(t, statuscmd.DiagnoseProcess(proc, data), "kill -CONT 42")
}

func TestStatusWithABrokenFileNamesAlternatives(t *testing.T) {
	t.Parallel()
	file := filetest.Temp(t, "config.yml", "{{{")
	r := clitest.Run(t, "status", "--config", file).Expect(t, cli.StatusUsage)
	require.Contains(t, r.ErrOut, "--data")
}
