package tokens

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func damageRecord(t *testing.T, groups *kvtest.Mem, name string) {
	t.Helper()
	key := format.RecordKey(name)
	v, err := groups.Read(t.Context(), 1, key, 0, 0)
	require.NoError(t, err)
	data := slices.Clone(v.Data)
	data[len(data)-1] ^= 1
	require.NoError(t, groups.Write(t.Context(), 1, key, kv.Write{Data: [][]byte{data}, Flags: format.RecordFlags(name)}))
}

// A bad sector may become readable again, and the token in it would then work.
func TestDamagedTokenStaysListedAndCanBeRevoked(t *testing.T) {
	ctx := t.Context()
	groups := kvtest.NewMem(1)
	list, now := registries(t, groups, 1, Options{})
	s := list[0]
	token, _, err := s.Create(ctx, Token{For: robot("ci")})
	require.NoError(t, err)
	damageRecord(t, groups, tokenPrefix+token.ID)

	now.advance(2 * cleanupInterval)
	require.NoError(t, s.removeExpired(ctx))
	listed, err := s.records.List(ctx, tokensList)
	require.NoError(t, err)
	require.True(t, listed.Has(token.ID))

	_, err = s.Revoke(ctx, token.ID)
	require.NoError(t, err)
	rec, err := s.records.Read(ctx, tokenPrefix+token.ID)
	require.NoError(t, err)
	require.Equal(t, format.StateTombstone, rec.State)
	forFollowers, err := s.ExportRobots(ctx)
	require.NoError(t, err)
	require.Contains(t, string(forFollowers), token.ID)
}

func TestDamageRevivesNoSession(t *testing.T) {
	groups := kvtest.NewMem(1)
	list, _ := registries(t, groups, 1, Options{})
	session := access.Session{User: "alice", ID: "1", Expires: began.Add(access.SessionLifetime)}
	require.NoError(t, list[0].SignOut(t.Context(), session))
	damageRecord(t, groups, signOutPrefix+"alice")
	_, err := list[0].SignedOut(t.Context(), session)
	require.ErrorIs(t, err, errUnreadable)
}
