package tokens

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// A restored token works with its old secret. A token revoked since the backup stays revoked, and
// damaged tokens are refused.
func TestSaveAndRestore(t *testing.T) {
	ctx := t.Context()
	list, _ := registries(t, kvtest.NewMem(1, 2, 3), 1, Options{})
	s := list[0]
	_, kept, err := s.Create(ctx, Token{For: robot("kept")})
	require.NoError(t, err)
	_, revoked, err := s.Create(ctx, Token{For: robot("revoked")})
	require.NoError(t, err)
	var saved [][]byte
	require.NoError(t, s.Save(ctx, func(stored []byte) error {
		require.NotContains(t, string(stored), kept)
		saved = append(saved, bytes.Clone(stored))
		return nil
	}))
	require.Len(t, saved, 2)
	_, err = s.Revoke(ctx, revoked)
	require.NoError(t, err)

	list, _ = registries(t, kvtest.NewMem(1), 1, Options{})
	for _, c := range []struct {
		store *Store
		want  int
	}{{s, 0}, {list[0], 2}, {list[0], 0}} {
		n := 0
		for _, stored := range saved {
			restored, err := c.store.Restore(ctx, stored)
			require.NoError(t, err)
			if restored {
				n++
			}
		}
		require.Equal(t, c.want, n)
		id, err := c.store.Login(ctx, "", kept)
		require.NoError(t, err)
		require.Equal(t, "robot:kept", id.Name)
	}
	_, err = s.Login(ctx, "", revoked)
	require.Error(t, err)
	for _, bad := range []string{"", "{}", `{"version":99}`, `{"version":1,"hash":"../x","for":"robot:x"}`} {
		_, err := s.Restore(ctx, []byte(bad))
		require.ErrorIs(t, err, ErrInvalid, bad)
	}
}

// A backup cannot bring back a revoked token, even after the token's tombstone has expired. Only
// the revocations of robots' tokens are offered to followers.
func TestRevocationOutlivesItsTombstone(t *testing.T) {
	for _, owner := range []string{"robot:ci", "alice"} {
		t.Run(owner, func(t *testing.T) {
			ctx, groups := t.Context(), kvtest.NewMem(1)
			list, _ := registries(t, groups, 1, Options{})
			s := list[0]
			token, secret, err := s.Create(ctx, Token{For: policy.User{Name: owner}})
			require.NoError(t, err)
			var saved []byte
			require.NoError(t, s.Save(ctx, func(stored []byte) error {
				saved = bytes.Clone(stored)
				return nil
			}))
			_, err = s.Revoke(ctx, secret)
			require.NoError(t, err)
			require.NoError(t, groups.Remove(ctx, 1, format.RecordKey(tokenPrefix+token.ID)))
			require.NoError(t, s.removeExpired(ctx))

			restored, err := s.Restore(ctx, saved)
			require.NoError(t, err)
			require.False(t, restored)
			_, err = s.Login(ctx, "", secret)
			require.Error(t, err)
			document, err := s.ExportRobots(ctx)
			require.NoError(t, err)
			require.Equal(t, IsRobot(owner), bytes.Contains(document, []byte(token.ID)))
		})
	}
}
