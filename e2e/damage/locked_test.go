//go:build full

package damage

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const bobPassword = password + " of bob"

// teamSite has the team "shop", with the account "bob" as its lead and the file's user "ci" as a
// reader.
type teamSite struct {
	*site
	token string // bob's
	code  string // the open invitation of "eve"
}

func newTeamSite(t *testing.T) *teamSite {
	ctx := t.Context()
	s := &teamSite{site: newSite(t, false)}
	require.NoError(t, s.start())
	_, code, err := s.accounts().Invite(ctx, "bob", "", []string{"developers"}, false)
	require.NoError(t, err)
	_, err = s.accounts().Accept(ctx, code, bobPassword)
	require.NoError(t, err)
	_, s.code, err = s.accounts().Invite(ctx, "eve", "", nil, false)
	require.NoError(t, err)
	bob := s.account("bob")
	_, s.token, err = tokens.New(s.registry.Storage().Store(), tokens.Options{}).Create(ctx, tokens.Token{For: policy.User{Name: "bob"}, OwnerCredential: bob.Credential()})
	require.NoError(t, err)
	team, err := s.teams().Create(ctx, "teams/shop")
	require.NoError(t, err)
	require.NoError(t, s.teams().SetRole(ctx, team, bob.User(), policy.Lead))
	require.NoError(t, s.teams().SetRole(ctx, team, policy.User{Name: "ci"}, policy.Reader))
	require.Equal(t, []int{http.StatusOK, http.StatusOK}, s.logins())
	return s
}

func (s *teamSite) accounts() *accounts.Store { return accounts.New(s.registry.Storage().Store()) }
func (s *teamSite) teams() *teams.Store       { return teams.New(s.registry.Storage().Store()) }

func (s *teamSite) account(name string) *accounts.Account {
	current, err := s.accounts().Read(s.t.Context())
	require.NoError(s.t, err)
	return current.Find(name)
}

func (s *teamSite) shop() *teams.Team {
	current, err := s.teams().Read(s.t.Context())
	require.NoError(s.t, err)
	return current.Find("shop")
}

// logins returns the statuses of bob's password and token.
func (s *teamSite) logins() []int {
	return []int{s.ci.As("bob", bobPassword).Status(http.MethodGet, "/v2/"), s.ci.As("bob", s.token).Status(http.MethodGet, "/v2/")}
}

// loseEntriesOf damages a harmless entry of each list, and accepts the loss.
func (s *teamSite) loseEntriesOf(lists ...string) {
	records := s.registry.Storage().Store()
	for _, list := range lists {
		require.NoError(s.t, records.Append(s.t.Context(), list, format.Drop("anything", records.Now())))
	}
	s.damageLastWrites(false, lists...)
	require.Zero(s.t, s.repair(fsck.Options{Consent: check.DiscardUnreadable}).Left)
}

func TestRepairLocksReadableAccounts(t *testing.T) {
	longtest.Skip(t)
	ctx := t.Context()
	s := newTeamSite(t)
	var exported [][]byte
	require.NoError(t, s.accounts().Save(ctx, func(account []byte) error {
		exported = append(exported, account)
		return nil
	}))
	s.loseEntriesOf(db.AccountsList, db.TeamsList, db.RevocationsList)
	requireLocked := func() {
		require.Equal(t, []int{http.StatusUnauthorized, http.StatusUnauthorized}, s.logins())
		_, err := s.accounts().Accept(ctx, s.code, bobPassword)
		require.ErrorIs(t, err, accounts.ErrInvitation)
	}
	requireLocked()
	revoked, err := s.registry.Storage().Store().List(ctx, db.RevocationsList)
	require.NoError(t, err)
	for e := range revoked.All() {
		require.Equal(t, kinds.PasswordChanged.Of("bob"), e.Value)
	}
	require.Len(t, s.shop().Members, 1, "only the locked account keeps its role")

	for _, account := range exported {
		_, err := s.accounts().Restore(ctx, account)
		require.NoError(t, err)
	}
	requireLocked()

	bob, code, err := s.accounts().Invite(ctx, "bob", "", nil, true)
	require.NoError(t, err)
	_, err = s.accounts().Accept(ctx, code, bobPassword)
	require.NoError(t, err)
	require.Equal(t, []int{http.StatusOK, http.StatusUnauthorized}, s.logins())
	require.Equal(t, []string{"developers"}, bob.Groups())
	require.Equal(t, policy.Lead, s.shop().RoleOf(bob.User()))
}

// Its removal from the team may be lost, and no reset would make an administrator look at it.
func TestRepairDiscardsTheRolesOfWorkingAccounts(t *testing.T) {
	longtest.Skip(t)
	s := newTeamSite(t)
	s.loseEntriesOf(db.TeamsList, db.RevocationsList)
	require.Equal(t, []int{http.StatusOK, http.StatusOK}, s.logins())
	require.Nil(t, s.shop())
}
