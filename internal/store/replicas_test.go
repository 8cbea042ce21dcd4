package store

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func damagedGroupsOf(t *testing.T, s *Records) []uint32 {
	t.Helper()
	synctest.Wait()
	groups, err := s.DamagedGroups(t.Context())
	require.NoError(t, err)
	return groups
}

// failReads lets the reads of some keys in group 1 fail.
func failReads(groups *kvtest.Mem, prefix string, err error) {
	groups.SetFaults(func(group uint32, op, key string) (before, after error) {
		if group == 1 && op == "read" && strings.HasPrefix(key, prefix) {
			return err, nil
		}
		return nil, nil
	}, nil)
}

func TestEveryReadRemembersADamagedReplica(t *testing.T) {
	chunk := format.ContentID{15: 1} // Its first bytes select group 1.
	for name, tc := range map[string]struct {
		prefix string
		read   func(context.Context, *Records) error
	}{
		"record": {"tag:", func(ctx context.Context, s *Records) error {
			_, err := s.Read(ctx, "tag:a:1")
			return err
		}},
		"batch": {"tag:", func(ctx context.Context, s *Records) error {
			_, err := s.groups.ReadRecords(ctx, "tag:a:1", "tag:a:2", "tag:a:3")
			return err
		}},
		"list": {"tags:", func(ctx context.Context, s *Records) error {
			_, err := s.List(ctx, "tags:a")
			return err
		}},
		"chunk": {"chunk:", func(ctx context.Context, s *Records) error {
			_, _, _, err := s.groups.ReadBlocks(ctx, chunk, 0, 4, 0, 4, nil)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, groups := kv.ReadEagerly(t.Context()), kvtest.NewMem(1, 2, 3)
				s := openProcess(t, groups)
				require.NoError(t, s.Save(ctx, "tag:a:1", []byte("x")))
				require.NoError(t, s.Append(ctx, "tags:a", format.Add("1", s.Now())))
				data := []byte("data")
				header := make([]byte, format.ChunkDataAt(len(data)))
				format.SealChunk(header, chunk, chunk, 0, "blob:x", data)
				_, err := s.groups.StartChunk(ctx, chunk, 0, [][]byte{header, data}, "blob:x", s.Now(), nil)
				require.NoError(t, err)

				failReads(groups, tc.prefix, kv.ErrChecksum)
				for range 30 { // A read need not wait for group 1.
					require.NoError(t, tc.read(ctx, s))
					synctest.Wait()
				}
				restarted := openProcess(t, groups)
				require.Equal(t, []uint32{1}, damagedGroupsOf(t, restarted))
				require.Empty(t, findingsOf(t, restarted), "nothing is lost")

				groups.SetDown(1, true)
				require.Equal(t, []uint32{1}, damagedGroupsOf(t, restarted))
				groups.SetDown(1, false)
				groups.SetFaults(nil, nil)
				require.Empty(t, damagedGroupsOf(t, restarted))
				require.Empty(t, damagedGroupsOf(t, s))
			})
		})
	}
}

func TestInvalidBytesInAReplicaOfAListAreRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2)
		s := openProcess(t, groups)
		require.NoError(t, s.Append(t.Context(), "tags:a", format.Add("1", s.Now())))
		groups.Damage(2, "tags:")
		s = openProcess(t, groups)
		_, err := s.List(t.Context(), "tags:a")
		require.NoError(t, err)
		require.Equal(t, []uint32{2}, damagedGroupsOf(t, s))

		groups.Damage(1, "tags:")
		require.Empty(t, damagedGroupsOf(t, s), "no group can restore the list")
	})
}

func TestFailingDiskDisplacesNoFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		s := openProcess(t, groups)
		failReads(groups, "tag:", kv.ErrChecksum)
		for i := range maxFindings + 1 {
			_, err := s.ReadEverywhere(t.Context(), fmt.Sprint("tag:a:", i))
			require.NoError(t, err)
		}
		_, err := s.groups.SetState(t.Context(), &format.Record{Name: "blob:x", Timestamp: s.Now()}, format.StateQuarantined)
		require.NoError(t, err)
		require.Equal(t, []subject{{DamagedRecord, "blob:x"}}, findingsOf(t, s))
		require.Equal(t, []uint32{1}, damagedGroupsOf(t, s))
	})
}
