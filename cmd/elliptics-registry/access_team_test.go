package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

var teamUsers = []string{"root", "lea", "dev", "guest", "other"}

const teamSections = `auth: {htpasswd: {realm: test, path: USERS}, accounts: {}}
policy:
  teams: {prefix: teams}
  access: [{name: operators, repositories: ["**"], push: [root], delete: [root], admin: [root]}]
  immutable: [{name: releases, repositories: ["teams/*/**"], tags: ["v*"]}]
  quotas: [{name: each team, prefix: "teams/{team}", tags: 2}]
`

func newSiteWithTeams(t *testing.T, fake *s3test.Server) teamSite {
	s := teamSite{clitest.NewAuditedSite(t, fake, teamUsers, teamSections)}
	s.Configure("storage: {", "storage: {delete: {enabled: true}, ")
	return s
}

// startWithTeams creates the team shop with one member in each role and a robot, whose token it
// returns, and the team bank, which the user "other" leads.
func (s teamSite) startWithTeams() ops.NewToken {
	images := s.Serve()
	s.post(http.StatusOK, "root", "teams/create", `{"team": "shop", "lead": "lea"}`)
	s.post(http.StatusOK, "root", "teams/create", `{"team": "bank", "lead": "other"}`)
	images.Image("teams/shop/app", "v1", "lea", "shared", nil)
	images.Image("teams/bank/app", "v1", "other", "shared", nil)
	s.setRole("dev", "developer")
	s.setRole("guest", "reader")
	s.setRole("robot:ci@shop", "developer")
	return registrytest.Decode[ops.NewToken](s.T, s.post(http.StatusCreated, "lea", "tokens/create", `{"robot": "ci@shop"}`))
}

func (s teamSite) post(status int, user, action, body string) string {
	s.T.Helper()
	return string(s.Must(status, user, "POST", "/ui/"+action, "application/json", []byte(body)))
}

func (s teamSite) setRole(member, role string) string {
	s.T.Helper()
	return s.post(http.StatusOK, "lea", "teams/add", fmt.Sprintf(`{"team": "shop", "member": %q, "role": %q}`, member, role))
}

// rightsIn returns the statuses of a pull, a push, and the deletion of a missing tag.
func rightsIn(team string, c registrytest.Client) string {
	app := "/v2/teams/" + team + "/app/"
	return fmt.Sprint(c.Status("GET", app+"tags/list"), c.Status("POST", app+"blobs/uploads/"), c.Status("DELETE", app+"manifests/missing"))
}

// These are results of rightsIn.
const (
	asLead      = "200 202 404"
	asDeveloper = "200 202 403"
	asReader    = "200 403 403"
	asOutsider  = "403 403 403"
	asUnknown   = "401 401 401"
)

func TestTeamsAreIsolated(t *testing.T) {
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	robot := s.login("robot:ci@shop", s.startWithTeams().Secret)
	private := s.As("other").PushBlob("teams/bank/app", registrytest.NewBlob("text/plain", []byte("private"))).Digest.String()
	for _, c := range []struct {
		client registrytest.Client
		want   string
	}{{s.As("lea"), asLead}, {s.As("dev"), asDeveloper}, {s.As("guest"), asReader}, {robot, asDeveloper}} {
		require.Equal(t, c.want, rightsIn("shop", c.client))
		require.Equal(t, asOutsider, rightsIn("bank", c.client))
		for _, from := range []string{"", "&from=teams/bank/app"} {
			require.NotEqual(t, http.StatusCreated, c.client.Status("POST", "/v2/teams/shop/app/blobs/uploads/?mount="+private+from))
		}
		for _, path := range []string{"/v2/_catalog", "/ui/", "/ui/search?q=app", "/ui/image/teams/shop/app:v1", "/ui/teams", "/ui/space"} {
			require.Contains(t, string(s.Get("root", path)), "bank", path)
			require.NotContains(t, c.client.Expect(http.StatusOK, "GET", path, nil).Text(), "bank", path)
		}
		require.Equal(t, http.StatusNotFound, c.client.Status("GET", "/ui/team/bank"))
		require.Equal(t, c.want == asLead, strings.Contains(c.client.Do("GET", "/ui/repository/teams/shop/app", nil).Text(), "reader of the team shop"))
	}

	ofLead := registrytest.Decode[ops.NewToken](t, s.post(http.StatusCreated, "lea", "tokens/create", "{}"))
	for _, c := range []registrytest.Client{s.As("dev"), s.As("other"), robot, s.login("token", ofLead.Secret)} {
		c.PostJSON(http.StatusForbidden, "/ui/teams/add", `{"team": "shop", "member": "other", "role": "lead"}`)
		c.PostJSON(http.StatusForbidden, "/ui/tokens/create", `{"robot": "ci@shop"}`)
		require.NotContains(t, c.Do("GET", "/ui/access", nil).Text(), "ci@shop")
	}
	s.post(http.StatusForbidden, "lea", "accounts/invite", `{"name": "new", "team": "shop"}`)
	require.Contains(t, s.As("lea").Do("DELETE", "/v2/teams/shop/app/manifests/v1", nil).Text(), "immutable")
	require.Contains(t, s.As("lea").Do("GET", "/ui/team/shop", nil, "Accept", "text/html").Text(), "of 2 tags")
	require.Contains(t, string(s.Get("dev", "/ui/commands/check-access?user=dev&repository=teams/shop/app")), "developer of the team shop")
	s.Must(http.StatusForbidden, "lea", "GET", "/ui/commands/check-access?user=dev&repository=teams/shop/app", "", nil)

	s.post(http.StatusOK, "other", "teams/add", `{"team": "bank", "member": "robot:ci@shop", "role": "reader"}`)
	require.Equal(t, asReader, rightsIn("bank", robot))
	require.Contains(t, s.setRole("lea", "reader"), "of robot:ci@shop, which lea has created")
	require.Equal(t, asReader, rightsIn("shop", s.login("token", ofLead.Secret)))
	require.Equal(t, asDeveloper, rightsIn("shop", robot))

	s.post(http.StatusOK, "root", "teams/remove", `{"team": "shop"}`)
	s.post(http.StatusConflict, "root", "teams/create", `{"team": "shop"}`)
	s.post(http.StatusOK, "root", "teams/create", `{"team": "shop", "adopt": true, "lead": "guest"}`)
	require.Equal(t, []string{asLead, asOutsider, asUnknown}, []string{rightsIn("shop", s.As("guest")), rightsIn("shop", s.As("dev")), rightsIn("shop", robot)})
}

func TestTeamCommands(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	images := s.Serve()
	images.Image("teams/shop/app", "1", "root", "deleted", nil)
	s.post(http.StatusOK, "root", "commands/repository-rm", `{"repository": "teams/shop/app"}`)
	require.Contains(t, s.byURL(cli.StatusProblems, "team create URL shop").ErrOut, "--adopt")
	s.byURL(0, "team create URL shop --lead lea --adopt")
	s.post(http.StatusOK, "lea", "undelete", `{"repository": "teams/shop/app"}`)

	invited := s.byURL(0, "user invite URL Dev --team shop --role developer")
	require.Regexp(t, `(?s)dev is a separate user.*allowed: pull, push in teams/shop/\*\*`, invited.ErrOut)
	reinvite := func(body string) string {
		s.accept(http.StatusOK, registrytest.Decode[ops.Invitation](t, s.manage(http.StatusCreated, "invite", body)).URL)
		return rightsIn("shop", s.login("Dev", firstPassword))
	}
	s.manage(http.StatusBadRequest, "invite", `{"name": "Dev", "reset": true, "team": "shop"}`)
	require.Equal(t, asDeveloper, reinvite(`{"name": "Dev", "reset": true}`))
	for _, command := range []string{"check-access URL Dev teams/shop/app", "user list URL --json"} {
		local := s.Run(0, strings.Replace(command, " URL", "", 1))
		require.Contains(t, local, "developer")
		require.Equal(t, local, s.byURL(0, command).Out)
	}
	withVariable := clitest.RunProgram(t, []string{target.URLVariable + "=" + s.Base}, "check-access", "Dev", "app")
	require.Equal(t, clitest.RunProgram(t, nil, "check-access", "Dev", "app").Out, withVariable.Out)
	require.Contains(t, withVariable.ErrOut, target.URLVariable+" was ignored")
	s.manage(http.StatusOK, "remove", `{"name": "Dev"}`)
	require.Equal(t, asOutsider, reinvite(`{"name": "Dev"}`))

	s.byURL(0, "team add URL shop robot:ci@shop --role reader")
	require.Empty(t, registrytest.Decode[ops.NewToken](t, s.Run(0, "token create --for robot:ci@shop --actions pull --json")).Warnings)
	token := registrytest.Decode[ops.NewToken](t, s.post(http.StatusCreated, "lea", "tokens/create", `{"robot": "ci@shop"}`))
	s.Write("users", clitest.UsersWith(t, clitest.WorldPassword, "root"))
	clitest.Await(t, "the new password file", func() bool {
		return strings.Contains(s.byURL(0, "team list URL").ErrOut, `the role of "lea" in the team "shop" grants nothing`)
	})
	require.Contains(t, s.Run(cli.StatusProblems, "user add lea"), "is still a lead of the team shop")
	s.Run(0, "user add lea --adopt")
	require.Contains(t, s.Run(0, "user rm lea --keep-tokens"), token.ID)
	require.Regexp(t, `^TEAM.*\nshop +robot:ci@shop +reader\n$`, s.byURL(0, "team list URL").Out)

	s.Configure("prefix: teams}", "prefix: projects}")
	require.Contains(t, s.byURL(cli.StatusProblems, "check-config "+s.Dir+"/registry.yml --plan URL").Out, "robot:ci@shop")
	clitest.ReloadServer(t, s.Server)
	require.Equal(t, asUnknown, rightsIn("shop", s.login("token", token.Secret)))
	s.byURL(0, "team rm-member URL shop robot:ci@shop")
	s.byURL(0, "team rm URL shop")
	s.manage(http.StatusCreated, "invite", `{"name": "friend"}`)
	require.Contains(t, s.Run(0, "user rm root"), "the invitation of friend")
	s.ShutDown()
	audit := filetest.Read(t, filepath.Join(s.Dir, "audit.log"))
	require.Regexp(t, `(?s)"team create".*"team add".*"team":"shop","role":"lead".*"team rm-member".*"token revoke".*"team rm"`, audit)
}

func TestTheFileDecidesWhatTeamsCanHandOut(t *testing.T) {
	const teams = "policy: {teams: {prefix: teams}, access: "
	for text, want := range map[string]string{
		"policy: {teams: {prefix: teams}}":                                                        "requires policy.access",
		"policy: {teams: {}, access: []}":                                                         "policy.teams.prefix",
		"policy: {teams: {prefix: 'a/*'}, access: []}":                                            "without wildcards",
		teams + "[{name: a, repositories: ['{user}/**'], push: [users]}]}":                        "overlaps with the homes",
		teams + "[{name: a, repositories: ['**'], pull: [users]}]}":                               "to users outside their teams",
		teams + "[]}\nproxy: {remoteurl: 'http://127.0.0.1:1'}":                                   "cannot be combined with proxy",
		teams + "[]}\nfollow: [{name: main, url: 'http://127.0.0.1:1', repositories: ['**']}]":    "follow copies neither teams",
		"policy: {teams: {prefix: a.test/b}, access: []}\nmirror: {registries: [{name: a.test}]}": "overlaps with the mirror",
	} {
		const base = "version: 0.1\nhttp: {addr: '127.0.0.1:0'}\nstorage: {elliptics: {embedded: %q}}\n%s\n"
		r := clitest.Run(t, "check-config", filetest.Temp(t, "config.yml", fmt.Sprintf(base, t.TempDir(), text)))
		require.Contains(t, r.Out+r.ErrOut, want, text)
	}
}

func TestRuleThatOverridesTeamsIsAProblem(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	old := newSiteWithTeams(t, fake)
	old.startWithTeams()
	old.Run(0, "bucket sync")
	old.Stop()

	const everyone = `{name: everyone, repositories: ["**"], push: [users]}, `
	s := newSiteWithTeams(t, fake)
	s.Configure("access: [", "access: ["+everyone)
	s.Configure("bucket: {", "bucket: {restore: true, ")
	s.Serve() // The recovery still restores the teams.
	status := problemtest.Registry{URL: s.Base, User: "root", Password: clitest.WorldPassword}
	status.Rehearse(t, "teams-exposed", func(p problem.Problem) {
		require.Contains(t, p.Cause, `shop (rule "everyone")`)
		s.Configure(everyone, strings.Replace(everyone, "**", "legacy/**", 1))
		require.NoError(t, s.Server.Reload())
	})
	s.post(http.StatusOK, "root", "teams/create", `{"team": "new"}`)
}

func TestInitWithTeamsGivesUsersNothing(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.yml")
	require.Contains(t, clitest.Run(t, "init", "localhost", "--tls", "proxy", "--teams", "--config", file).Out, "/ui/teams")
	settings := servertest.Load(t, file)
	require.Empty(t, settings.AccessRisks())
	require.Empty(t, settings.Policy.Retention)
	require.True(t, settings.Policy.Access.HasTeams())
	require.True(t, settings.Policy.TeamRetention)
	require.True(t, settings.Policy.TeamImmutable)
	require.Empty(t, settings.Policy.TeamWebhooks)
	require.Empty(t, settings.Policy.PermissionsOf(policy.AnyAccount()))
	require.Contains(t, fmt.Sprint(settings.Policy.PermissionsOf(policy.User{Name: "admin"})), "pull, push, delete in **")
}

func TestInitOffersRulesWithWhichTeamsPublishAndFreeze(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.yml")
	clitest.Run(t, "init", "localhost", "--tls", "proxy", "--teams", "--config", file).Expect(t, 0)
	require.Empty(t, servertest.Load(t, file).Policy.Immutable)
	offered := regexp.MustCompile(`#(immutable:|webhooks:| *- \{name: \w+ by teams)`)
	filetest.Write(t, file, offered.ReplaceAllString(filetest.Read(t, file), "$1"))
	rules := servertest.Load(t, file).Policy
	for _, repository := range []string{"teams/shop/public/app", "teams/shop/release/app", "teams/shop/app"} {
		_, isPublic := rules.Access.Allows(policy.User{}, repository, policy.Pull)
		require.Equal(t, strings.Contains(repository, "public"), isPublic, repository)
		require.Equal(t, strings.Contains(repository, "release"), rules.ImmutableTag(repository, "latest") != nil, repository)
	}
	require.True(t, rules.TeamWebhooks.Allow("https://ci.example.com/hooks/payments"))
	require.Empty(t, rules.Access.RulesExposing("teams/shop"))
}

func TestUnreadableTeamsAreNotADenial(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	token := s.startWithTeams()
	s.post(http.StatusOK, "lea", "teams/remove-member", `{"team": "shop", "member": "guest"}`)
	records := s.Storage.Store()
	servertest.DamageList(t, records, db.TeamsList)
	require.NoError(t, records.Append(t.Context(), db.TeamsList, format.Add("another", records.Now())))
	s.ShutDown()
	require.NoError(t, s.Start())

	robot := s.login("token", token.Secret)
	require.Equal(t, "503 503 503", rightsIn("shop", s.As("lea")))
	require.Equal(t, "503 503 503", rightsIn("shop", robot))
	for _, path := range []string{"/v2/_catalog", "/ui/", "/ui/repository/teams/shop/app"} {
		require.Equal(t, http.StatusServiceUnavailable, s.As("lea").Status("GET", path), path)
	}
	require.Equal(t, http.StatusForbidden, s.As("lea").Status("GET", "/v2/elsewhere/tags/list"))
	require.Equal(t, asLead, rightsIn("shop", s.As("root")))

	require.Contains(t, s.Run(cli.StatusProblems, "fsck --repair"), "--accept-loss")
	s.Run(0, "repair --accept-loss")
	require.Equal(t, []string{asDeveloper, asOutsider}, []string{rightsIn("shop", robot), rightsIn("shop", s.As("guest"))})
}

func TestBackupsTreatTeamsAsAccounts(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	live, older := newSiteWithTeams(t, fake), newSiteWithTeams(t, fake)
	token := live.startWithTeams()
	var first bucket.Status
	live.JSON(0, "bucket sync", &first)
	live.ShutDown()
	live.CopyDataTo(&older.Site)
	require.NoError(t, live.Start())
	live.post(http.StatusOK, "lea", "teams/remove-member", `{"team": "shop", "member": "guest"}`)
	live.setRole("dev", "reader")
	live.post(http.StatusOK, "root", "teams/remove", `{"team": "bank"}`)
	live.post(http.StatusOK, "root", "teams/create", `{"team": "bank", "adopt": true}`)
	live.Run(0, "bucket sync")
	live.Run(0, "export "+live.Dir+"/export")
	live.ShutDown()
	requireNothingRevived := func(s teamSite) {
		t.Helper()
		require.NoError(t, s.Start())
		require.Equal(t, []string{asReader, asOutsider, asOutsider}, []string{
			rightsIn("shop", s.As("dev")), rightsIn("shop", s.As("guest")), rightsIn("bank", s.As("other")),
		})
		s.login("token", token.Secret).Expect(http.StatusOK, "GET", "/v2/teams/shop/app/tags/list", nil)
		s.ShutDown()
	}

	earlier := newSiteWithTeams(t, fake)
	require.Contains(t, earlier.Run(0, "restore s3://images/production --drill --tokens --snapshot "+first.Snapshot), `the team "bank" has gained`)
	requireNothingRevived(earlier)

	imported := newSiteWithTeams(t, s3test.NewServer(t))
	require.NoError(t, imported.Start())
	imported.post(http.StatusOK, "root", "teams/create", `{"team": "bank"}`)
	imported.ShutDown()
	imported.Run(0, "import "+live.Dir+"/export")
	require.NotContains(t, imported.Run(0, "user list --json"), "shop")
	require.Contains(t, imported.Run(cli.StatusProblems, "import "+live.Dir+"/export --tokens"), `the team "bank" was skipped`)
	requireNothingRevived(imported)

	require.NoError(t, older.Start())
	clitest.Await(t, "the comparison", func() bool {
		return older.As("guest").Status("GET", "/v2/teams/shop/app/tags/list") == http.StatusForbidden
	})
	older.post(http.StatusOK, "root", "teams/remove-member", `{"team": "shop", "member": "lea", "keep_tokens": true}`)
	older.ShutDown()
	advice := older.Run(cli.StatusProblems, "bucket sync")
	require.Contains(t, advice, `the demotion of "dev" in the team "shop"`)
	require.Contains(t, advice, "team rm-member URL shop 'lea'")
	older.Run(0, "bucket claim")

	recovered := newSiteWithTeams(t, fake)
	recovered.Configure("bucket: {", "bucket: {restore: true, ")
	requireNothingRevived(recovered)
}

func TestRemovedLeadIsRefusedOnEveryMachine(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	users := filetest.Temp(t, "users", clitest.UsersWith(t, clitest.WorldPassword, teamUsers...))
	members := clitest.StartMembers(t, strings.Replace(teamSections, "USERS", users, 1), clitest.ClusterKeys(t, 3)...)
	as := func(user string, m *clitest.Member) registrytest.Client {
		return registrytest.New(t, m.Base).As(user, clitest.WorldPassword)
	}
	awaitEverywhere := func(status int) {
		for _, m := range members {
			clitest.Await(t, "the change", func() bool { return as("lea", m).Status("GET", "/v2/teams/shop/app/tags/list") == status })
		}
	}
	root := as("root", members[0])
	root.PostJSON(http.StatusOK, "/ui/teams/create", `{"team": "shop", "lead": "lea"}`)
	root.PostJSON(http.StatusOK, "/ui/teams/add", `{"team": "shop", "member": "robot:ci@shop", "role": "lead"}`)
	awaitEverywhere(http.StatusNotFound)
	root.PostJSON(http.StatusOK, "/ui/teams/remove-member", `{"team": "shop", "member": "lea"}`)
	// These machines have still cached the old role.
	as("lea", members[1]).PostJSON(http.StatusForbidden, "/ui/teams/add", `{"team": "shop", "member": "lea", "role": "lead"}`)
	as("lea", members[2]).PostJSON(http.StatusForbidden, "/ui/tokens/create", `{"robot": "ci@shop"}`)
	awaitEverywhere(http.StatusForbidden)
}

func TestTeamListSaysWhatATokenCannotSee(t *testing.T) {
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	require.NoError(t, s.Start())
	s.post(http.StatusOK, "root", "teams/create", `{"team": "shop", "lead": "lea"}`)
	token := s.Write("token", registrytest.Decode[ops.NewToken](t, s.Run(0, "token create --for lea --json")).Secret)

	r := s.byURL(0, "team list URL --json --token-file "+token)
	require.JSONEq(t, `{"teams": []}`, r.Out)
	require.Contains(t, r.ErrOut, s.Base+"/ui/teams")
	require.Empty(t, s.byURL(0, "team list URL").ErrOut)
}
