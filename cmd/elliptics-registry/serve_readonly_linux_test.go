package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

// Images can be read and exported from a read-only file system, such as a snapshot or a disk
// remounted after an error. Changes are refused, and no files are left anywhere else.
func TestReadOnlyFileSystem(t *testing.T) {
	dir, _ := clitest.Stopped(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	data := filepath.Join(dir, "data")
	err := syscall.Mount(data, data, "", syscall.MS_BIND, "")
	if errors.Is(err, syscall.EPERM) {
		t.Skip("needs root, to mount something")
	}
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(data, 0)) })
	require.NoError(t, syscall.Mount("", data, "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY, ""))
	t.Setenv("TMPDIR", t.TempDir())
	saved := filepath.Join(dir, "saved")

	for _, args := range []string{"ls shop/app", "du", "history shop/app:1.0", "fsck", "scrub", "garbage-collect --dry-run", "export " + saved + " --verify"} {
		r := clitest.RunIn(t, dir, strings.Fields(args)...)
		require.Zero(t, r.Status, "%s: %s", args, r.ErrOut)
	}
	require.FileExists(t, filepath.Join(saved, "shop", "app", "index.json"))
	for _, args := range []string{"rm shop/app:1.0", "garbage-collect"} {
		r := clitest.RunIn(t, dir, strings.Fields(args)...)
		require.NotZero(t, r.Status, args)
		require.Contains(t, r.ErrOut, "read-only", args)
	}
	r := clitest.RunIn(t, dir, "serve", "--listen", "0").Expect(t, cli.StatusProblems)
	require.Contains(t, r.ErrOut, "read-only file system")
	require.Contains(t, r.ErrOut, "ReadWritePaths")
	require.Empty(t, clitest.ContentsOf(t, os.TempDir()))
}
