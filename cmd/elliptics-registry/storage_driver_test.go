package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// In Distribution's layout, --now removes deleted blobs, but no upload or unreferenced blob.
func TestCollectionNowInDistributionsLayout(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	ctx := t.Context()
	c := ellipticstest.Start(t, 1, 2, 3)
	p, err := config.ParseParameters(map[string]any{"nodes": c.Remotes(), "groups": "1 2 3"})
	require.NoError(t, err)
	s, err := backend.Open(ctx, p, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer s.Close()
	require.NoError(t, s.WaitForTool(ctx))
	require.NoError(t, s.Store().InitTrash(ctx))
	fs := driverfs.New(s.Store())
	deleted, unreferenced, upload := distpath.Blobs+"/sha256/aa/aaa/data", distpath.Blobs+"/sha256/bb/bbb/data", distpath.Repositories+"/app/_uploads/1"
	files := make(map[string]*driverfs.File)
	for _, p := range []string{deleted, unreferenced, upload} {
		require.NoError(t, fs.Put(ctx, p, make([]byte, 200_000)))
		files[p], err = fs.Open(ctx, p)
		require.NoError(t, err)
	}
	require.NoError(t, fs.Delete(ctx, deleted))
	require.NoError(t, fs.Delete(ctx, upload))
	isStored := func(p string) bool {
		_, err := files[p].Content(ctx)
		return err == nil
	}

	file := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1, 2, 3]")
	require.Contains(t, clitest.MustFail(t, "garbage-collect", "--config", file), "run Distribution's own garbage-collect")
	require.Equal(t, "would remove 1 chunk of content that Distribution has deleted\n", clitest.MustRun(t, "garbage-collect", "--now", "--dry-run", "--config", file).Out)
	require.True(t, isStored(deleted))

	lines := strings.Split(strings.TrimSpace(clitest.MustRun(t, "garbage-collect", "--now", "--config", file).Out), "\n")
	require.Equal(t, "removed 1 chunk of content that Distribution has deleted", lines[0])
	require.False(t, isStored(deleted))
	require.True(t, isStored(unreferenced))
	require.True(t, isStored(upload))
	require.Len(t, lines, 2+3)
	for _, command := range lines[2:] {
		clitest.MustRun(t, strings.Fields(command)[1:]...)
	}
}
