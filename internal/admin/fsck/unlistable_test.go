package fsck

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestUnlistableGroup(t *testing.T) {
	t.Parallel()
	servers := ellipticstest.Start(t, 1, 2, 3)
	s := serve(t, open(t, servers, "1 2 3"))
	s.noTrash(t)
	groups := s.records.Groups()
	groups.AwaitEveryGroup()
	_, blob := s.push(t, "shop/app", "1", bytes.Repeat([]byte("layer"), 100_000))
	chunks := s.chunksOf(t, blob)
	require.NoError(t, groups.Store.Remove(t.Context(), 2, chunks[0]))
	require.NoError(t, groups.Store.Remove(t.Context(), 3, chunks[1]))
	servers.Fail(1, wire.CmdIterator, -1, node.Fault{Status: kv.ErrTorn})

	r, err := s.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Equal(t, 2, r.Problems["missing chunk"], lines(r))
	require.Equal(t, 1, r.Left, lines(r))
	require.Equal(t, []uint32{2}, r.Findings[0].Groups)
	require.Contains(t, r.Findings[0].Remedy, "empty data directory")

	r, err = s.fsck(t.Context(), Options{Offline: true})
	require.NoError(t, err)
	require.Equal(t, map[check.Problem]int{check.ProblemUnlistable: 1}, r.Problems)
	require.True(t, r.DryRun, "a repair could remove what only group 2 refers to")
	_, err = RewriteFuture(t.Context(), s.storage, Options{})
	require.ErrorIs(t, err, kv.ErrTorn)

	servers.Fail(2, wire.CmdIterator, -1, node.Fault{Status: kv.ErrTorn})
	_, err = s.scrub(t.Context(), Options{})
	require.ErrorContains(t, err, "cannot list its records")
}

func TestFsckContinuesAfterAnUnreadableList(t *testing.T) {
	t.Parallel()
	servers := ellipticstest.Start(t, 1)
	s := serve(t, open(t, servers, "1"))
	s.noTrash(t)
	_, blob := s.push(t, "shop/app", "1", bytes.Repeat([]byte("layer"), 100_000))
	stored := s.records.Groups().Store
	require.NoError(t, stored.Remove(t.Context(), 1, s.chunksOf(t, blob)[0]))
	for _, list := range []string{"tags:shop/app", "manifests:shop/app", "catalog:", "users:shop/app@" + string(blob)} {
		id := stored.ID(list)
		failure := servers.FailIf(0, -1, node.Fault{Status: wire.ErrIO}, func(h wire.Header) bool { return h.ID == id })
		r, err := s.fsck(t.Context(), Options{DryRun: true})
		require.NoError(t, err, list)
		require.Contains(t, r.Problems, check.Problem("rejected record"), list)
		require.Contains(t, r.Problems, check.Problem("lost content"), "the later steps have run")
		failure.Stop()
	}
}
