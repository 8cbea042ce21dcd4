package main

import (
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/storagecmd"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distgc"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestCollectionInDistributionsLayout(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	ctx := t.Context()
	c := ellipticstest.Start(t, 1, 2, 3)
	file := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1, 2, 3]")
	collect := func(flags ...string) []string { return append([]string{"garbage-collect", "--config", file}, flags...) }
	require.Contains(t, clitest.MustFail(t, collect("--delete-untagged")...), `use "rm --untagged"`)
	require.Contains(t, clitest.MustFail(t, collect("--yes")...), "push an image through Distribution first")

	p, err := config.ParseParameters(map[string]any{"nodes": c.Remotes(), "groups": "1 2 3"})
	require.NoError(t, err)
	s, err := backend.Open(ctx, p, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer s.Close()
	require.NoError(t, s.WaitForTool(ctx))
	opt := s.Store().Options()
	opt.Now = func() time.Time { return time.Now().Add(-24 * time.Hour) }
	yesterday, err := store.New(s.Store().Groups().Store, opt)
	require.NoError(t, err)
	defer yesterday.Close()
	fs := driverfs.New(yesterday)
	untagged, layer := distpath.Digest{Algorithm: "sha256", Hex: "aaa"}, distpath.Digest{Algorithm: "sha256", Hex: "bbb"}
	require.NoError(t, fs.Put(ctx, distpath.BlobData(untagged), []byte("{}")))
	require.NoError(t, fs.Put(ctx, distpath.ManifestLink("app", untagged), []byte(untagged.String())))
	require.NoError(t, fs.Put(ctx, distpath.BlobData(layer), make([]byte, 500)))

	unconfirmed := clitest.Run(t, collect()...)
	require.Equal(t, 2, unconfirmed.Status)
	require.Contains(t, unconfirmed.ErrOut, "once with --yes")
	require.Contains(t, clitest.MustFail(t, collect("--now", "--delete-untagged")...), "--now only empties the trash")
	require.Equal(t, "would mark blob sha256:bbb (500 B)\n"+
		"would delete 0 manifests, 0 blobs (0 B), 0 links\nwould mark 0 manifests, 1 blob (500 B), 0 links\n",
		clitest.MustRun(t, collect("--dry-run")...).Out)
	require.Regexp(t, `\nmarked 0 manifests, 1 blob \(500 B\), 0 links\na run after \S+ can delete more\n$`, clitest.MustRun(t, collect("--yes")...).Out)

	majority := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1, 2]")
	require.Contains(t, clitest.MustFail(t, "garbage-collect", "--config", majority), "removedgroups")
	require.Contains(t, clitest.MustFail(t, "garbage-collect", "--now", "--config", majority), "removedgroups")
	undercounted := clitest.ConfigWith(t, clitest.NodesOf(c)+", groups: [1], removedgroups: 1")
	require.Regexp(t, "the store has had 3 groups, .*removedgroups to 2", clitest.MustFail(t, "garbage-collect", "--config", undercounted))
	require.Contains(t, clitest.MustFail(t, "ls", "--config", file), "cannot be undone")

	_, err = distgc.Collect(ctx, yesterday, distgc.Options{DeleteUntagged: true})
	require.NoError(t, err)
	var report storagecmd.DistributionCollectReport
	require.NoError(t, json.Unmarshal([]byte(clitest.MustRun(t, collect("--delete-untagged", "--json")...).Out), &report))
	require.Equal(t, distgc.Counts{Manifests: 1, Blobs: 2, Bytes: 502}, report.Deleted)
	require.Contains(t, report.Items, distgc.Item{Done: "deleted", Kind: "manifest", Name: "app@sha256:aaa"})
}
