//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestFileThatReceivesATokenIsPrivate(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir := clitest.Serving(t, func(*clitest.Pusher) {})
	for _, format := range []string{"--json=false", "--json"} {
		cmd := clitest.Program(t, nil, "token", "create", "--for", "robot:ci", "--actions", "pull", format, "--config", filepath.Join(dir, "registry.yml"))
		require.Contains(t, privateOutput(t, cmd), "ellreg_")
	}
}

func TestFileThatReceivesAWebhookSecretIsPrivate(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver := newTeamReceiver(t)
	s := receiver.newSite(t, s3test.NewServer(t))
	s.startWithTeams()
	s.Write("config.json", clitest.DockerConfig(s.Base, "root:"+clitest.WorldPassword))
	for name, format := range map[string]string{"text": "--json=false", "json": "--json"} {
		cmd := clitest.Program(t, []string{"DOCKER_CONFIG=" + s.Dir}, "team", "webhook", "add", s.Base, "shop", name, "--to", receiver.URL, format)
		require.Contains(t, privateOutput(t, cmd), "whsec_")
	}
}

// privateOutput redirects a command to a readable file, which must become private, and returns the
// file's content.
func privateOutput(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "output"))
	require.NoError(t, err)
	require.NoError(t, file.Chmod(0o664))
	cmd.Stdout = file
	require.NoError(t, cmd.Run())
	info, err := file.Stat()
	require.NoError(t, err)
	require.NoError(t, file.Close())
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
	return filetest.Read(t, file.Name())
}
