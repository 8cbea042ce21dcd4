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
	open := distpath.Repositories + "/team/app/_uploads/2"
	require.NoError(t, fs.SetAttrs(ctx, open, map[string][]byte{distpath.StartedAt: []byte("2030-01-01T00:00:00Z")}, true))
	const kept = `unfinished uploads: 2, .*\n  195.*KiB in app, expires \S+:00:00Z\n  0 B in team/app, expires 2030-01-08T00:00:00Z\n`
	isStored := func(p string) bool {
		_, err := files[p].Content(ctx)
		return err == nil
	}

	file := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1, 2, 3]")
	require.Regexp(t, "^would remove 1 chunk of content that Distribution has deleted\n"+kept+"$", clitest.MustRun(t, "garbage-collect", "--now", "--dry-run", "--config", file).Out)
	require.True(t, isStored(deleted))

	lines := strings.Split(strings.TrimSpace(clitest.MustRun(t, "garbage-collect", "--now", "--config", file).Out), "\n")
	require.Equal(t, "removed 1 chunk of content that Distribution has deleted", lines[0])
	require.False(t, isStored(deleted))
	require.True(t, isStored(unreferenced))
	require.True(t, isStored(upload))
	require.Len(t, lines, 5+3)
	for _, command := range lines[5:] {
		clitest.MustRun(t, strings.Fields(command)[1:]...)
	}
}

// A command that deletes refuses a minority of the groups, until the others count as removed.
func TestDeletingCommandsRefuseAMinorityOfTheGroups(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for layout, commands := range map[string][]string{
		"serve":        {"garbage-collect", "garbage-collect --now", "rm app:1", "repository rm app", "fsck --repair", "scrub", "repair"},
		"distribution": {"garbage-collect --now", "fsck --repair", "scrub", "repair"},
	} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			c := ellipticstest.Start(t, 1, 2, 3)
			p, err := config.ParseParameters(map[string]any{"nodes": c.Remotes(), "groups": "1 2 3"})
			require.NoError(t, err)
			s, err := backend.Open(t.Context(), p, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			require.NoError(t, s.WaitForTool(t.Context()))
			require.NoError(t, s.Store().InitTrash(t.Context()))
			if layout == "distribution" {
				require.NoError(t, driverfs.New(s.Store()).Put(t.Context(), distpath.Blobs+"/sha256/aa/aaa/data", nil))
			}
			require.NoError(t, s.Close())

			minority := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1]")
			for _, command := range commands {
				message := clitest.MustFail(t, append(strings.Fields(command), "--config", minority)...)
				require.Contains(t, message, "set storage.elliptics.removedgroups to 2", command)
			}
			require.Regexp(t, "warning: The store has been used with 3 groups, .*removedgroups to 2", clitest.MustRun(t, "check-config", "--connect", minority).Out)
			impossible := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1], removedgroups: 3")
			require.Regexp(t, "has had 3 groups, .*removedgroups to 2", clitest.MustFail(t, "garbage-collect", "--now", "--config", impossible))
			removed := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1], removedgroups: 2")
			clitest.MustRun(t, "garbage-collect", "--now", "--config", removed)
		})
	}
}
