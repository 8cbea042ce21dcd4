package logins

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestMain(m *testing.M) {
	htpasswd.LowerCostInTests()
	m.Run()
}

// site is a registry in memory. Its methods make the same changes as the commands.
type site struct {
	t        *testing.T
	groups   *imagestest.MemStore
	store    *images.Store
	accounts *accounts.Store
	tokens   *tokens.Store
}

func newSite(t *testing.T) *site {
	s := &site{t: t, groups: imagestest.NewMemStore(1)}
	s.open()
	return s
}

// open starts the site without any cached data.
func (s *site) open() {
	s.store = imagestest.Open(s.t, s.groups, store.Options{}, db.Options{})
	s.accounts = accounts.New(s.store.Records())
	s.tokens = tokens.New(s.store.Records(), tokens.Options{
		ReadOnly: true, // This turns the cleanup in the background off.
		Rules:    func() *policy.Access { return &policy.Access{TeamPrefix: "teams"} },
	})
}

// backup returns what the site's bucket would hold.
func (s *site) backup() *kinds.Logins {
	backup := &kinds.Logins{HasRevocations: true}
	for _, k := range kinds.Facts() {
		if !kinds.HoldsLogins(k.Name) {
			continue
		}
		require.NoError(s.t, k.Save(s.t.Context(), k, kinds.Source{Store: s.store, Tokens: s.tokens.Save}, func(f kinds.Fact) error {
			require.True(s.t, backup.Add(&f.Line))
			return nil
		}))
	}
	return backup
}

func (s *site) export() *kinds.Logins { return &kinds.Logins{Tokens: s.backup().Tokens} }

func (s *site) load(backup *kinds.Logins) *Report {
	s.t.Helper()
	report, err := Import(s.t.Context(), s.store, backup)
	require.NoError(s.t, err)
	return report
}

func (s *site) account(name string) *accounts.Account {
	current, err := s.accounts.Read(s.t.Context())
	require.NoError(s.t, err)
	return current.Find(name)
}

func (s *site) teams() *teams.Snapshot {
	current, err := s.tokens.Teams().Read(s.t.Context())
	require.NoError(s.t, err)
	return current
}

// invite creates or resets an account, and returns the code of the invitation.
func (s *site) invite(name string) string {
	_, code, err := s.accounts.Invite(s.t.Context(), name, "root", nil, s.account(name) != nil)
	require.NoError(s.t, err)
	return code
}

// join creates or resets an account, and sets its password.
func (s *site) join(name string) {
	_, err := s.accounts.Accept(s.t.Context(), s.invite(name), rand.Text())
	require.NoError(s.t, err)
}

func (s *site) changePassword(name string) {
	require.NoError(s.t, s.accounts.ChangePassword(s.t.Context(), name, s.account(name).Credential(), rand.Text()))
}

// remove removes an account, or else a user of an issuer.
func (s *site) remove(name string) {
	ctx := s.t.Context()
	if s.account(name) == nil {
		require.NoError(s.t, s.tokens.LockOut(ctx, name))
	} else {
		require.NoError(s.t, s.accounts.Remove(ctx, name))
		s.tokens.RevokeOfAccount(ctx, name)
	}
	_, err := s.tokens.Teams().RemoveUser(ctx, name)
	require.NoError(s.t, err)
}

// addMember also creates the team if necessary.
func (s *site) addMember(team, name string, role policy.Role) {
	if s.teams().Find(team) == nil {
		_, err := s.tokens.Teams().Create(s.t.Context(), "teams/"+team)
		require.NoError(s.t, err)
	}
	user := policy.User{Name: name, Account: s.account(name).Origin()}
	require.NoError(s.t, s.tokens.Teams().SetRole(s.t.Context(), s.teams().Find(team), user, role))
}

func (s *site) createToken(owner string) tokens.Token {
	token, _, err := s.tokens.Create(s.t.Context(), tokens.Token{For: policy.User{Name: owner}, OwnerCredential: s.account(owner).Credential()})
	require.NoError(s.t, err)
	return token
}

func TestResetAtOneSiteAndRemovalAtTheOther(t *testing.T) {
	for name, prepare := range map[string]func(remover *site){
		"of the same account":   func(*site) {},
		"after a reset on both": func(remover *site) { remover.join("bob") },
	} {
		t.Run(name, func(t *testing.T) {
			hq, dr := newSite(t), newSite(t)
			hq.join("bob")
			dr.load(hq.backup())
			hq.join("bob")
			hq.addMember("shop", "bob", policy.Lead)
			token := hq.createToken("bob")
			prepare(dr)
			dr.remove("bob")

			for range 2 { // Both sites have each other's revocations in the second round.
				require.Equal(t, []Skip{
					{accountLogin("bob"), removedHere}, {memberLogin("shop", "bob"), accountSkipped}, {tokenLogin(&token), ownerDiffers},
				}, dr.load(hq.backup()).Skipped)
				require.Nil(t, dr.account("bob"))
				report := hq.load(dr.backup())
				require.Empty(t, report.Skipped)
				require.Contains(t, report.Differences, Difference{accountLogin("bob"), true, "user rm URL bob"})
			}
		})
	}
}

func TestResetReturnsNoRemovedGroup(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	hq.join("bob")
	require.NoError(t, hq.accounts.SetGroups(t.Context(), "bob", []string{"dev", "ops"}))
	dr.load(hq.backup())
	require.NoError(t, dr.accounts.SetGroups(t.Context(), "bob", []string{"dev"}))
	hq.join("bob")
	hq.addMember("shop", "bob", policy.Reader)
	hq.load(dr.backup()) // a failback
	for range 2 {
		require.Equal(t, []Skip{{accountLogin("bob"), groupRemoved}}, dr.load(hq.backup()).Skipped)
		require.Equal(t, []string{"dev"}, dr.account("bob").Groups())
		require.Equal(t, hq.account("bob").Credential(), dr.account("bob").Credential())
		require.Contains(t, dr.teams().Find("shop").Members, "bob")
	}
}

func TestRemovedMemberStaysOutAlthoughBothSitesAddedIt(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	hq.addMember("shop", "priya", policy.Lead)
	dr.load(hq.backup())
	hq.addMember("shop", "carol", policy.Developer)
	dr.addMember("shop", "carol", policy.Developer)
	require.NoError(t, dr.tokens.Teams().RemoveMember(t.Context(), dr.teams().Find("shop"), "carol"))
	require.Equal(t, []Skip{{memberLogin("shop", "carol"), removedHere}}, dr.load(hq.backup()).Skipped)
	require.NotContains(t, dr.teams().Find("shop").Members, "carol")
}

func (s *site) setGroupsOfBob(groups ...string) {
	require.NoError(s.t, s.accounts.SetGroups(s.t.Context(), "bob", groups))
}

// In each case, hq has a grant whose ID the removal on dr does not revoke.
func TestRemovalsSurviveAFailback(t *testing.T) {
	addToOps := func(s *site) { s.setGroupsOfBob("ops") }
	removeFromOps := func(s *site) { s.setGroupsOfBob() }
	promote := func(s *site) { s.addMember("shop", "bob", policy.Lead) }
	for name, c := range map[string]struct {
		give, remove func(*site)
		reason       string
	}{
		"group": {addToOps, removeFromOps, groupRemoved},
		"member": {promote, func(s *site) {
			require.NoError(s.t, s.tokens.Teams().RemoveMember(s.t.Context(), s.teams().Find("shop"), "bob"))
		}, removedHere},
		"role": {promote, func(s *site) { s.addMember("shop", "bob", policy.Reader) }, demotedHere},
	} {
		for _, hasBoth := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", hq has both grants: ", hasBoth), func(t *testing.T) {
				hq, dr := newSite(t), newSite(t)
				hq.join("bob")
				hq.addMember("shop", "priya", policy.Lead)
				dr.load(hq.backup())
				c.give(hq)
				c.give(dr)
				if hasBoth {
					hq.load(dr.backup())
				}
				c.remove(dr)
				groups, member := dr.account("bob").Groups(), dr.teams().Find("shop").Members["bob"]

				require.Len(t, hq.load(dr.backup()).Differences, 1)
				require.Equal(t, c.reason, dr.load(hq.backup()).Skipped[0].Reason)
				require.Equal(t, groups, dr.account("bob").Groups())
				require.Equal(t, member, dr.teams().Find("shop").Members["bob"])

				// Once hq has repeated the removal, it can give the grant again.
				c.remove(hq)
				hq.load(dr.backup())
				c.give(hq)
				require.Empty(t, dr.load(hq.backup()).Skipped)
				require.Equal(t, hq.grants(), dr.grants())
			})
		}
	}
}

func TestFailbackRemovesAGroupBesideANewOne(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	hq.join("bob")
	hq.setGroupsOfBob("ops")
	dr.load(hq.backup())
	hq.setGroupsOfBob("dev", "ops")
	dr.setGroupsOfBob()
	hq.load(dr.backup())
	require.Empty(t, dr.load(hq.backup()).Skipped)
	require.Equal(t, []string{"dev"}, hq.account("bob").Groups())
	require.Equal(t, []string{"dev"}, dr.account("bob").Groups())
}

func TestInterruptedImportReturnsNoRemovedGroup(t *testing.T) {
	longtest.Skip(t)
	hq := newSite(t)
	hq.join("bob")
	hq.setGroupsOfBob("dev", "ops")
	earlier := hq.backup()
	hq.join("bob")
	backup := hq.backup()
	for operations, isDone := int64(1), false; !isDone; operations++ {
		dr := newSite(t)
		dr.load(earlier)
		dr.setGroupsOfBob("dev")
		groups := imagestest.NewInterrupted(dr.groups)
		killed := imagestest.Open(t, groups, store.Options{}, db.Options{})
		groups.Interrupt(operations, nil)
		_, err := Import(t.Context(), killed, backup)
		isDone = err == nil
		dr.open()
		require.Equal(t, []Skip{{accountLogin("bob"), groupRemoved}}, dr.load(backup).Skipped, "after %d operations", operations)
		require.NotContains(t, dr.account("bob").Groups(), "ops", "after %d operations", operations)
	}
}

func TestInvitationAfterARemovalIsImported(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	hq.join("bob")
	dr.load(hq.backup())
	dr.remove("bob")
	hq.load(dr.backup())
	hq.join("bob")
	report := dr.load(hq.backup())
	require.Empty(t, report.Skipped)
	require.Equal(t, hq.account("bob").Credential(), dr.account("bob").Credential())

	// The source of an export seems to lack every removal, but this account is not a removed one.
	hq.join("bob")
	require.Empty(t, dr.load(hq.export()).Skipped)
	require.Equal(t, hq.account("bob").Credential(), dr.account("bob").Credential())
}

func TestTakenNamesKeepTheirHolders(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	hq.join("reset")
	hq.addMember("shared", "reset", policy.Reader)
	dr.load(hq.backup())
	var created []tokens.Token
	for _, s := range []*site{hq, dr} {
		s.join("reset")
		s.join("twin")
		s.addMember("rival", "company:sam", policy.Lead)
		s.addMember("shared", "robot:ci@shared", policy.Developer)
		created = append(created, s.createToken("robot:ci@shared"))
	}
	before := dr.backup().Tokens
	require.Equal(t, []Skip{
		{accountLogin("reset"), resetTwice},
		{accountLogin("twin"), nameTaken},
		{memberLogin("rival", "company:sam"), teamSkipped},
		{memberLogin("shared", "robot:ci@shared"), nameTaken},
		{teamLogin("rival"), nameTaken},
		{tokenLogin(&created[0]), ownerDiffers},
	}, dr.load(hq.backup()).Skipped)
	require.Equal(t, before, dr.backup().Tokens)
}

func TestRemovedUserOfAnIssuerGainsNothing(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	dr.remove("company:sam")
	hq.addMember("shop", "company:sam", policy.Lead)
	hq.addMember("shop", "company:samuel", policy.Lead)
	token := hq.createToken("company:sam")
	hq.createToken("company:samuel")
	report := dr.load(hq.backup())
	require.Equal(t, []Skip{{memberLogin("shop", "company:sam"), lockedOut}, {tokenLogin(&token), lockedOut}}, report.Skipped)
	require.Equal(t, 1, report.Tokens)
	require.Equal(t, map[string]policy.Member{"company:samuel": {Role: policy.Lead}}, dr.teams().Find("shop").Members)
}

// Each end of an account or a membership is in two lists, because damage can destroy either entry.
func TestImportedRemovalSurvivesTheLossOfItsRevocation(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	hq.join("bob")
	hq.addMember("shop", "bob", policy.Lead)
	dr.load(hq.backup())
	hq.remove("bob")
	dr.load(hq.backup())
	records := dr.store.Records()
	for _, l := range dr.backup().Revocations {
		require.NoError(t, records.Append(t.Context(), db.RevocationsList, format.Drop(string(l.Entry.Name), records.Now())))
	}
	require.Nil(t, dr.account("bob"))
	require.Empty(t, dr.teams().Find("shop").Members)
}

func TestWithdrawalsWinInBothDirections(t *testing.T) {
	hq, dr := newSite(t), newSite(t)
	ctx := t.Context()
	var approved []exceptions.Exception
	for range 3 {
		e, err := exceptions.Approve(ctx, hq.store, exceptions.Exception{Rule: "prod", Repository: "app", Target: "CVE-1", Reason: "harmless", By: "alice"}, time.Hour)
		require.NoError(t, err)
		approved = append(approved, e)
	}
	require.Equal(t, 3, dr.load(hq.backup()).Exceptions)
	require.NoError(t, exceptions.Withdraw(ctx, hq.store, approved[0].ID, approved[0].Until))
	require.NoError(t, exceptions.Withdraw(ctx, dr.store, approved[1].ID, approved[1].Until))
	ofHQ, ofDR := hq.backup(), dr.backup()
	for s, backup := range map[*site]*kinds.Logins{hq: ofDR, dr: ofHQ} {
		report := s.load(backup)
		require.Equal(t, 1, report.Withdrawals)
		require.Zero(t, report.Exceptions)
		stored, err := exceptions.Read(ctx, s.store)
		require.NoError(t, err)
		require.Equal(t, approved[2:], stored.Current(time.Now()))
	}
}

func TestRepeatingCompletesAnInterruptedImport(t *testing.T) {
	longtest.Skip(t)
	hq := newSite(t)
	for _, name := range []string{"leaver", "reset", "changer"} {
		hq.join(name)
		hq.addMember("shop", name, policy.Developer)
		hq.createToken(name)
	}
	earlier := hq.backup()
	hq.remove("leaver")
	hq.join("reset")
	hq.changePassword("changer")
	hq.addMember("bank", "robot:ci@bank", policy.Lead)
	hq.createToken("robot:ci@bank")
	backup, want := hq.backup(), hq.grants()

	for operations, isDone := int64(1), false; !isDone; operations++ {
		dr := newSite(t)
		dr.load(earlier)
		groups := imagestest.NewInterrupted(dr.groups)
		killed := imagestest.Open(t, groups, store.Options{}, db.Options{})
		groups.Interrupt(operations, nil)
		_, err := Import(t.Context(), killed, backup)
		isDone = err == nil
		dr.open()
		require.Empty(t, dr.load(backup).Skipped, "after %d operations", operations)
		require.Equal(t, want, dr.grants(), "after %d operations", operations)
	}
}

func TestRefusedImportWritesNothing(t *testing.T) {
	hq := newSite(t)
	hq.join("bob")
	hq.addMember("shop", "bob", policy.Lead)
	requireRefused := func(dr *site, backup *kinds.Logins, want string) {
		t.Helper()
		before := withoutFindings(dr.groups.Values())
		_, err := Import(t.Context(), dr.store, backup)
		require.ErrorContains(t, err, want)
		require.Equal(t, before, withoutFindings(dr.groups.Values()))
	}
	for _, line := range []string{`{}`, `{"version":99}`, `{"version":2,"account":"eve"}`, `{"version":4}`} {
		backup := hq.backup()
		backup.Tokens = append(backup.Tokens, []byte(line))
		requireRefused(newSite(t), backup, "backup")
	}

	dr := newSite(t)
	dr.join("bob")
	dr.remove("bob")
	dr.groups.FlipLastBit(db.RevocationsList)
	require.NoError(t, dr.store.Records().Append(t.Context(), db.RevocationsList, format.Add("another", dr.store.Records().Now())))
	dr.open()
	requireRefused(dr, hq.backup(), "damaged")
}

// withoutFindings omits the store's list of damage, which any read may extend in the background.
func withoutFindings(values map[string][]byte) map[string][]byte {
	delete(values, "elliptics-registry:findings")
	return values
}
