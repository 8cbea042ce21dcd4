package tokens

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestTokensOfTeamRobots(t *testing.T) {
	ctx := t.Context()
	records, err := store.New(kvtest.NewMem(1), store.Options{})
	require.NoError(t, err)
	defer records.Close()
	rules := &policy.Access{TeamPrefix: "teams"}
	s := New(records, Options{Rules: func() *policy.Access { return rules }})
	robot := policy.User{Name: "robot:ci@shop"}
	shop, err := s.teams.Create(ctx, "teams/shop")
	require.NoError(t, err)
	_, _, err = s.Create(ctx, Token{For: robot})
	require.ErrorIs(t, err, ErrInvalid, "the robot must exist")
	require.NoError(t, s.teams.SetRole(ctx, shop, robot, policy.Developer))
	_, _, err = s.Create(ctx, Token{For: robot, Expires: time.Now().Add(2 * maxTeamLifetime)})
	require.ErrorIs(t, err, ErrInvalid)

	first, _, err := s.Create(ctx, Token{For: robot})
	require.NoError(t, err)
	request, err := s.Replacement(ctx, first.ID)
	require.NoError(t, err)
	request.Creator = Administrator
	rotated, err := request.Token(rules, time.Now())
	require.NoError(t, err)
	rotated, secret, err := s.Create(ctx, rotated)
	require.NoError(t, err)
	require.Empty(t, rotated.Warnings(&policy.Rules{Access: rules}))
	id, err := s.Login(ctx, "", secret)
	require.NoError(t, err)
	require.True(t, id.Delegated)
	require.WithinDuration(t, first.Created.Add(defaultTeamLifetime), id.Expires, time.Hour)

	stored, err := records.Read(ctx, tokenPrefix+rotated.ID)
	require.NoError(t, err)
	require.Regexp(t, `^\{"version":3,.*"team":\{"id":"\w{16}","robot":"\w{16}"\}`, string(stored.Inline), "older programs refuse this version")
	exported, err := s.ExportRobots(ctx)
	require.NoError(t, err)
	require.JSONEq(t, `{"tokens": [], "revoked": {}}`, string(exported))
	require.ErrorIs(t, s.MergeRobots(ctx, fmt.Appendf(nil, `{"tokens": [%s], "revoked": {}}`, stored.Inline), nil), ErrInvalid)

	for _, prefix := range []string{"", "other"} {
		suspended := New(records, Options{Rules: func() *policy.Access { return &policy.Access{TeamPrefix: prefix} }})
		require.ErrorIs(t, suspended.Check(ctx, id), access.ErrRefused)
	}
	require.NoError(t, s.Check(ctx, id))
	_, err = s.teams.RemoveUser(ctx, robot.Name)
	require.NoError(t, err)
	require.NoError(t, s.teams.SetRole(ctx, shop, robot, policy.Developer))
	require.ErrorIs(t, s.Check(ctx, id), access.ErrRefused, "a later robot inherits no token")
	_, err = s.Replacement(ctx, first.ID)
	require.ErrorIs(t, err, ErrInvalid)
}
