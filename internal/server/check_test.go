package server

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
)

func TestForeignImages(t *testing.T) {
	t.Parallel()
	with := func(path string) string {
		dir := t.TempDir()
		require.NoError(t, os.MkdirAll(filepath.Join(dir, path), 0o700))
		return dir
	}
	distribution, empty, store := with("docker/registry/v2"), t.TempDir(), t.TempDir()
	n, err := node.OpenDir(store, []uint32{1}, node.Config{})
	require.NoError(t, err)
	require.NoError(t, n.Close())

	require.Contains(t, foreignImages(distribution, empty), "elliptics-registry import "+distribution)
	require.Contains(t, foreignImages(empty, distribution), "elliptics-registry import "+distribution)
	require.Contains(t, foreignImages(filepath.Join(empty, "new"), distribution), "a new, empty store")
	require.Contains(t, foreignImages(with("team/app/oci-layout"), empty), "OCI layouts")
	require.Empty(t, foreignImages(store, distribution), "an existing store may run beside another registry")
	require.Empty(t, foreignImages(empty, empty))
	require.Empty(t, foreignImages("", distribution))
}

func TestUpstreamPasswordFile(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ text, password, warning string }{
		{"secret", "secret", ""},
		{"secret\r\n\r\n", "secret", ""},
		{"\xff\xfes\x00\r\x00\n\x00", "s", ""},
		{"{\n  \"key\": 1\n}\n", "{\n  \"key\": 1\n}", ""},
		{"\n", "", "is empty"},
		{"secret \n", "secret ", "white space"},
		{"\"secret\"\n", `"secret"`, "quotes"},
	} {
		login := upstreamLogin{section: "proxy", passwordFile: filepath.Join(t.TempDir(), "password")}
		require.NoError(t, os.WriteFile(login.passwordFile, []byte(c.text), 0o600))
		_, password, err := login.read(t.Context(), false)
		require.NoError(t, err)
		require.Equal(t, c.password, password)
		var log bytes.Buffer
		login.warn(slog.New(slog.NewTextHandler(&log, nil)))
		require.Equal(t, c.warning == "", log.Len() == 0, log.String())
		require.Contains(t, log.String(), c.warning)
		require.NotContains(t, log.String(), "secret")
	}
}
