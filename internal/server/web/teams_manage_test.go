package web

import (
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// newLeaverSite creates the team shop, whose lead lea has created a token for its robot.
func newLeaverSite(t *testing.T, change ...func(*Options)) (planSite, tokens.Token) {
	s := newPlanSite(t, change...)
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "robot:ci@shop": policy.Developer})
	return s, s.robotTokenBy("lea")
}

func (s planSite) robotTokenBy(creator string) tokens.Token {
	token, _, err := s.handler.opt.Tokens.Create(s.t.Context(), tokens.Token{For: policy.User{Name: "robot:ci@shop"}, By: creator})
	require.NoError(s.t, err)
	return token
}

func (s planSite) removeFromShop(member string, leaving ops.Leaving) error {
	_, err := s.client.ChangeTeam(s.t.Context(), ops.TeamChange{Action: ops.MemberRemoved, Team: "shop", Member: member}, leaving)
	return err
}

// failToken makes the requests for a token's record fail.
func (s planSite) failToken(id string) {
	s.storage.SetFaults(func(_ uint32, _, key string) (before, after error) {
		if strings.HasSuffix(key, id) {
			return errors.New("input/output error"), nil
		}
		return nil, nil
	}, nil)
}

func TestRepetitionFinishesTheRemovalOfAMember(t *testing.T) {
	const file = `teams: {shop: {developer: ["robot:ci@shop"]}}`
	s, token := newLeaverSite(t)
	s.failToken(token.ID)
	require.ErrorContains(t, s.removeFromShop("lea", ops.Leaving{}), "repeat the removal")
	s.storage.SetFaults(nil, nil)
	require.Equal(t, policy.Reader, s.roster()["shop"]["lea"])

	changes := s.plan(file, false).Changes
	require.Len(t, changes, 1)
	_, err := s.client.ChangeTeam(t.Context(), changes[0], ops.Leaving{})
	require.NoError(t, err)
	require.Empty(t, s.tokens())
	require.Empty(t, s.plan(file, false).Changes)
}

func TestKeepTokensRemovesAMemberDespiteUnreadableTokens(t *testing.T) {
	s, token := newLeaverSite(t)
	s.failToken(token.ID)
	require.NoError(t, s.removeFromShop("lea", ops.Leaving{KeepTokens: true}))
	require.NotContains(t, s.roster()["shop"], "lea")
}

func TestRefusedRemovalRevokesNothing(t *testing.T) {
	s, _ := newLeaverSite(t)
	s.robotTokenBy("root")
	require.ErrorContains(t, s.removeFromShop("root", ops.Leaving{}), "no member with this name")
	s.signIn("bob")
	require.ErrorContains(t, s.removeFromShop("lea", ops.Leaving{}), "Only its leads")
	require.Len(t, s.tokens(), 2)
}

func TestRemovalRevokesATokenCreatedMeanwhile(t *testing.T) {
	var s planSite
	create := sync.OnceFunc(func() { s.robotTokenBy("lea") })
	s, _ = newLeaverSite(t, func(o *Options) { o.Audit = func(*http.Request, access.Record) { create() } })
	require.NoError(t, s.removeFromShop("lea", ops.Leaving{}))
	require.Empty(t, s.tokens())
}

func TestLeadOutsideUsersCausesAWarning(t *testing.T) {
	s, _ := newLeaverSite(t)
	s.images.Rules().Access.GuestIssuers = []string{"company"}
	const warning = `may pull what "users" may pull`
	for members, warns := range map[string]bool{
		`lead: ["company:sam"]`: true, `lead: ["group:company:staff"]`: true, `developer: ["company:sam"]`: false, `lead: [bob]`: false,
	} {
		warnings := s.plan("teams: {shop: {"+members+"}}", false).Warnings
		require.Equal(t, warns, strings.Contains(strings.Join(warnings, "\n"), warning), members)
	}
}
