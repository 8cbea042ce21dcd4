//go:build unix

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestFileThatReceivesATokenIsPrivate(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir := clitest.Serving(t, func(*clitest.Pusher) {})
	for _, format := range []string{"--json=false", "--json"} {
		file, err := os.Create(filepath.Join(t.TempDir(), "token"))
		require.NoError(t, err)
		require.NoError(t, file.Chmod(0o664))
		cmd := clitest.Program(t, nil, "token", "create", "--for", "robot:ci", "--actions", "pull", format, "--config", filepath.Join(dir, "registry.yml"))
		cmd.Stdout = file
		require.NoError(t, cmd.Run())
		info, err := file.Stat()
		require.NoError(t, err)
		require.NoError(t, file.Close())
		require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
		require.Contains(t, filetest.Read(t, file.Name()), "ellreg_")
	}
}
