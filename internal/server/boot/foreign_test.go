package boot

import (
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

	require.Contains(t, ForeignImages(distribution, empty), "elliptics-registry import "+distribution)
	require.Contains(t, ForeignImages(empty, distribution), "elliptics-registry import "+distribution)
	require.Contains(t, ForeignImages(filepath.Join(empty, "new"), distribution), "a new, empty store")
	require.Contains(t, ForeignImages(with("team/app/oci-layout"), empty), "OCI layouts")
	require.Empty(t, ForeignImages(store, distribution), "an existing store may run beside another registry")
	require.Empty(t, ForeignImages(empty, empty))
	require.Empty(t, ForeignImages("", distribution))
}
