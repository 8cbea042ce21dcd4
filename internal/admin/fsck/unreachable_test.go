package fsck

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Group 3 is down. Groups 1 and 2 repair each other, but what they both lack is not lost.
func TestUnreachableGroup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	ctx := t.Context()
	servers := ellipticstest.Start(t, 1, 2, 3)
	s := serve(t, open(t, servers, "1 2 3"))
	s.awaitInSync(t)
	s.noTrash(t)
	groups := s.records.Groups()
	groups.AwaitEveryGroup()
	_, blob := s.push(t, "shop/app", "1", bytes.Repeat([]byte("layer"), 100_000))
	chunks := s.chunksOf(t, blob)
	require.NoError(t, groups.Store.Remove(ctx, 1, chunks[0]))
	require.NoError(t, groups.Store.Remove(ctx, 1, chunks[1]))
	require.NoError(t, groups.Store.Remove(ctx, 2, chunks[1]))
	// The damaged replica may have been newer than the intact one, which only group 3 can tell.
	tag := format.RecordKey("tag:shop/app:1")
	damage := kv.Write{Data: [][]byte{[]byte("damaged")}, Timestamp: s.records.Now(), Flags: format.RecordFlags("tag:shop/app:1")}
	require.NoError(t, groups.Store.Write(ctx, 2, tag, damage))
	servers.Stop(2)
	s = serve(t, open(t, servers, "1 2 3"))

	// A run that skips a group must not advance the checkpoint of a run that checks all groups.
	const checkpoint = `{"version":1,"command":"scrub","step":"evicted blobs"}`
	file := filetest.Temp(t, "state", checkpoint)
	r, err := s.scrub(ctx, Options{State: file})
	require.ErrorIs(t, err, elliptics.ErrNoRoute)
	require.NotNil(t, r, "%v", err)
	require.False(t, r.Complete)
	require.Equal(t, map[check.Problem]int{"unreachable group": 1, "missing chunk": 1, "suspected lost content": 1, "suspected damaged record": 1}, r.Problems)
	require.Equal(t, 1, r.Repaired)
	require.Equal(t, []uint32{3}, r.Findings[0].Groups)
	require.Equal(t, 2, r.damageLeft())
	require.Equal(t, checkpoint, filetest.Read(t, file))

	r, err = s.fsck(ctx, Options{Offline: true, Digests: true})
	require.ErrorIs(t, err, elliptics.ErrNoRoute)
	require.True(t, r.DryRun)
	require.False(t, r.Complete)
	require.Contains(t, r.Problems, check.Problem("suspected unreadable blob"), "the last step has run")
	for _, f := range r.Findings {
		require.NotRegexp(t, "--repair|--accept-loss|delete", f.Remedy)
	}
	_, err = s.scrub(ctx, Options{Consent: check.DiscardUnreadable})
	require.ErrorContains(t, err, "every node must answer")
	rec, err := groups.ReadCopy(ctx, 1, "blob:"+string(blob))
	require.NoError(t, err)
	require.Equal(t, format.StateLive, rec.Record.State, "the blob was quarantined")

	servers.Restart(2)
	s = serve(t, open(t, servers, "1 2 3"))
	r, err = s.scrub(ctx, Options{})
	require.NoError(t, err)
	require.Equal(t, 1, r.Problems["missing chunk"], lines(r))
	require.Equal(t, 1, r.Problems["damaged record"], lines(r))
	require.Zero(t, r.Left, lines(r))
	r, err = s.fsck(ctx, Options{Offline: true, Digests: true})
	require.NoError(t, err)
	require.Empty(t, r.Findings)
}
