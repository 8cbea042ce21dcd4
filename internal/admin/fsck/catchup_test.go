package fsck

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func TestScrubReplacesTornTrashLogs(t *testing.T) {
	t.Parallel()
	s := serve(t, open(t, ellipticstest.Start(t, 1, 2, 3), "1 2 3"))
	groups, now := s.records.Groups(), s.records.Now()
	key := format.TrashKey(format.TrashHour(now))
	entry := (&format.TrashEntry{Timestamp: now, Tombstone: "token:x"}).Encode()
	for g, log := range map[uint32][]byte{1: make([]byte, 50), 2: slices.Concat(make([]byte, 50), entry), 3: entry} {
		require.NoError(t, groups.Store.Write(t.Context(), g, key, kv.Write{Data: [][]byte{log}, Timestamp: now, Flags: format.FlagsTrash}))
	}
	require.NoError(t, groups.SaveGapMark(t.Context(), 1))

	r, err := s.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Equal(t, map[check.Problem]int{"damaged trash log": 1}, r.Problems, lines(r))
	require.Zero(t, r.Left)
	for _, g := range groups.IDs {
		log, err := groups.ReadGroupLog(t.Context(), g, key)
		require.NoError(t, err)
		require.Equal(t, entry, log)
	}
}

func TestFailedCatchingUpIsAFinding(t *testing.T) {
	t.Parallel()
	s := serve(t, open(t, ellipticstest.Start(t, 1, 2, 3), "1 2 3"))
	groups := s.records.Groups()
	groups.AwaitEveryGroup()
	require.NoError(t, s.records.Save(t.Context(), "token:x", []byte("valid")))
	for _, g := range []uint32{1, 2} {
		torn := kv.Write{Data: [][]byte{make([]byte, 50)}, Timestamp: s.records.Now(), Flags: format.FlagsUnlisted}
		require.NoError(t, groups.Store.Write(t.Context(), g, "token:x", torn))
	}
	require.NoError(t, groups.SaveGapMark(t.Context(), 1))

	r, err := s.scrub(t.Context(), Options{})
	require.NoError(t, err)
	require.Equal(t, map[check.Problem]int{"damaged record": 1, "missed writes": 1}, r.Problems, lines(r))
	require.Equal(t, 2, r.Left)
}
