package logins

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// grant is one way in which a site lets somebody in.
type grant struct {
	Login
	what string
}

type grants map[grant]bool

// grants finds what works on a site. It uses the lookups of a login, and not the import's
// inventory.
func (s *site) grants() grants {
	ctx := s.t.Context()
	all := make(grants)
	current, err := s.accounts.Read(ctx)
	require.NoError(s.t, err)
	for _, a := range current.All() {
		all[grant{accountLogin(a.Name), "origin " + a.Origin()}] = true
		all[grant{accountLogin(a.Name), "secret " + a.ID() + a.Credential()}] = true
		for _, group := range a.Groups() {
			all[grant{accountLogin(a.Name), "group " + group + a.Origin()}] = true
		}
	}
	teams := s.teams()
	for _, t := range teams.All() {
		all[grant{teamLogin(t.Name), "team " + t.ID()}] = true
		for name, m := range t.Members {
			for _, role := range policy.Roles {
				if !role.Exceeds(m.Role) {
					all[grant{memberLogin(t.Name, name), fmt.Sprint("role ", role, m.Account, t.ID())}] = true
				}
			}
			if robot := teams.Robot(name).Robot; robot != "" {
				all[grant{memberLogin(t.Name, name), "robot " + robot}] = true
			}
		}
	}
	list, err := s.tokens.List(ctx)
	require.NoError(s.t, err)
	for _, t := range list {
		hasOldPassword := accounts.IsCredential(t.OwnerCredential) && current.WithCredential(t.For.Name, t.OwnerCredential) == nil
		if !t.Ended && !hasOldPassword {
			all[grant{tokenLogin(&t), "token"}] = true
		}
	}
	return all
}

// modelSite is a site with its history.
type modelSite struct {
	*site
	name      string
	lockedOut bool // the site has removed issuerUser
	// ended holds the grants that the site's own changes have ended, with the new revocations.
	ended map[grant][]string
	// given holds the grants that the site's own changes have made, with all its revocations then.
	given map[grant][]string
	// backups holds the site's state after each change, because a bucket can lag.
	backups []modelBackup
}

type modelBackup struct {
	*kinds.Logins
	grants grants
}

func (b modelBackup) revocations() (ids []string) {
	for _, l := range b.Revocations {
		ids = append(ids, string(l.Entry.Name))
	}
	return ids
}

const issuerUser = "company:sam"

func pick[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// change makes a random change, and describes it. It returns "" if the change was not possible.
func (s *modelSite) change(r *rand.Rand) string {
	ctx := s.t.Context()
	user, teamName := pick(r, "ann", "bob"), pick(r, "shop", "bank")
	account, team := s.account(user), s.teams().Find(teamName)
	robot := "robot:ci@" + teamName
	member := pick(r, user, issuerUser, robot)
	action := pick(r, "invite", "join", "join", "passwd", "groups", "rm", "lock out", "add", "add", "rm-member", "team rm", "token", "token", "revoke")
	hasPassword := account.Credential() != ""
	isOwner := (member == user && hasPassword) || member == issuerUser || s.teams().Robot(member).Robot != ""
	switch {
	case action == "invite":
		s.invite(user)
	case action == "join":
		s.join(user)
	case action == "passwd" && hasPassword:
		s.changePassword(user)
	case action == "groups" && account != nil:
		require.NoError(s.t, s.accounts.SetGroups(ctx, user, []string{pick(r, "dev", "ops")}))
	case action == "rm" && account != nil:
		s.remove(user)
	case action == "lock out" && r.IntN(4) == 0:
		s.remove(issuerUser)
		s.lockedOut = true
	case action == "add" && (member != user || account != nil):
		s.addMember(teamName, member, pick(r, policy.Roles...))
	case action == "rm-member" && team != nil && team.Members[member].Role != "":
		require.NoError(s.t, s.tokens.Teams().RemoveMember(ctx, team, member))
	case action == "team rm" && team != nil && r.IntN(3) == 0:
		require.NoError(s.t, s.tokens.Teams().Remove(ctx, team))
	case action == "token" && isOwner:
		s.createToken(member)
	case action == "revoke":
		list, err := s.tokens.List(ctx)
		require.NoError(s.t, err)
		if len(list) == 0 {
			return ""
		}
		_, err = s.tokens.Revoke(ctx, pick(r, list...).ID)
		require.NoError(s.t, err)
	default:
		return ""
	}
	return fmt.Sprintf("%s (user %s, team %s, member %s)", action, user, teamName, member)
}

// record saves a backup, and returns the grants before and after the last step.
func (s *modelSite) record() (before, after grants) {
	if len(s.backups) > 0 {
		before = s.backups[len(s.backups)-1].grants
	}
	after = s.grants()
	s.backups = append(s.backups, modelBackup{s.backup(), after})
	return before, after
}

// recordChange is record for the site's own change.
func (s *modelSite) recordChange() {
	earlier := s.backups[len(s.backups)-1].revocations()
	before, after := s.record()
	all := s.backups[len(s.backups)-1].revocations()
	added := slices.DeleteFunc(slices.Clone(all), func(id string) bool { return slices.Contains(earlier, id) })
	for g := range before {
		if !after[g] {
			s.ended[g] = added
		}
	}
	for g := range after {
		if !before[g] {
			s.given[g] = all
			delete(s.ended, g)
		}
	}
}

// importFrom imports a recent backup or export of the other site, and checks the properties.
func (s *modelSite) importFrom(other *modelSite, r *rand.Rand) (description string, report *Report) {
	t := s.t
	lag := min(pick(r, 0, 0, 1, 3), len(other.backups)-1)
	source := other.backups[len(other.backups)-1-lag]
	if r.IntN(5) == 0 {
		source.Logins = &kinds.Logins{Tokens: source.Tokens}
	}
	description = fmt.Sprintf("import (lag %d, revocations %t)", lag, source.HasRevocations)

	stored := s.groups.Values()
	preview, err := Preview(t.Context(), s.store, source.Logins)
	require.NoError(t, err)
	require.Equal(t, stored, s.groups.Values(), "a dry run writes nothing")
	report = s.load(source.Logins)
	preview.DryRun = false
	require.Equal(t, report, preview, "a dry run predicts the import")

	before, after := s.record()
	isSkipped, isListed := make(map[Login]bool), make(map[Login]bool)
	for _, skip := range report.Skipped {
		isSkipped[skip.Login] = true
	}
	for _, d := range report.Differences {
		isListed[d.Login] = true
	}
	for g := range after {
		if removal, hasEnded := s.ended[g]; hasEnded {
			// Only a site that knows of the removal can give a group or a role again.
			isGivenAgain := len(removal) > 0 && containsAll(other.given[g], removal)
			require.True(t, isGivenAgain, "%s has revived %v", description, g)
			delete(s.ended, g)
		}
		require.True(t, source.grants[g] || isListed[g.Login], "%s does not name %v, which works only here", description, g)
		isNewForLeaver := s.lockedOut && g.User == issuerUser && !before[g]
		require.False(t, isNewForLeaver, "%s has given %v to a removed user", description, g)
	}
	for g := range source.grants {
		require.True(t, after[g] || isSkipped[g.Login] || isListed[g.Login], "%s does not name %v, which works only there", description, g)
	}
	return description, report
}

// Two sites change their logins, and import each other's backups.
func TestModel(t *testing.T) {
	longtest.Skip(t)
	reasons := make(map[string]bool)
	seedtest.Run(t, "seed ", 1, 20, func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		var sites []*modelSite
		for _, name := range []string{"hq", "dr"} {
			s := &modelSite{site: newSite(t), name: name, ended: make(map[grant][]string), given: make(map[grant][]string)}
			s.record()
			sites = append(sites, s)
		}
		for range 120 {
			i := r.IntN(2)
			s, other := sites[i], sites[1-i]
			if r.IntN(4) == 0 {
				description, report := s.importFrom(other, r)
				t.Log(s.name, description)
				for _, skip := range report.Skipped {
					reasons[skip.Reason] = true
				}
				continue
			}
			description := s.change(r)
			if description == "" {
				continue
			}
			t.Log(s.name, description)
			s.recordChange()
		}
	})
	if seedtest.IsDefault() {
		// These are rare, and have their own tests.
		delete(reasons, groupRemoved)
		delete(reasons, demotedHere)
		require.Len(t, reasons, 7, "the histories reach every other reason for a skip")
	}
}

// If only one site changes at a time, as in an orderly failover and failback, the sites converge.
func TestAlternatingSitesConverge(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed ", 1, 10, func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		active, standby := &modelSite{site: newSite(t)}, &modelSite{site: newSite(t)}
		for range 6 {
			for range 20 {
				t.Log(active.change(r))
			}
			report := standby.load(active.backup())
			want, got := active.grants(), standby.grants()
			// A removed user of an issuer gains nothing, even if the source has admitted the user
			// again.
			for _, skip := range report.Skipped {
				require.Equal(t, lockedOut, skip.Reason, skip.Login)
			}
			for _, side := range []grants{want, got} {
				for g := range side {
					if g.User == issuerUser {
						delete(side, g)
					}
				}
			}
			require.Equal(t, want, got)
			active, standby = standby, active
		}
	})
}
