package web

import (
	"fmt"
	"html"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// matches returns the first group of each match of a pattern, without markup.
func matches(pattern, page string) (texts []string) {
	markup := regexp.MustCompile(`<[^>]*>`)
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1) {
		texts = append(texts, html.UnescapeString(markup.ReplaceAllString(m[1], "")))
	}
	return texts
}

func (s *site) robotToken(robot, name string, lifetime time.Duration) {
	_, _, err := s.handler.opt.Tokens.Create(s.t.Context(), tokens.Token{Name: name, For: policy.User{Name: robot}, Expires: time.Now().Add(lifetime)})
	require.NoError(s.t, err)
}

func TestTeamPageWarnsOnlyOfRulesThatDefeatTeams(t *testing.T) {
	everybody, logins := []string{"anonymous"}, []string{"users"}
	for _, c := range []struct {
		rule          policy.AccessRule
		warns, public bool
	}{
		{policy.AccessRule{Repositories: policy.Patterns{"teams/*/public/**"}, Pull: everybody}, false, true},
		{policy.AccessRule{Repositories: policy.Patterns{"teams/bank/**", "shop/**"}, Pull: everybody}, false, true},
		{policy.AccessRule{Repositories: policy.Patterns{"teams/bank/**"}, Pull: logins}, false, false},
		{policy.AccessRule{Repositories: policy.Patterns{"teams/**"}, Pull: everybody}, true, true},
		{policy.AccessRule{Repositories: policy.Patterns{"**"}, Pull: logins}, true, false},
		{policy.AccessRule{Repositories: policy.Patterns{"teams/*/*"}, Pull: logins}, true, false},
		{policy.AccessRule{Repositories: policy.Patterns{"teams/bank/public/app"}, Push: logins}, true, false},
		{policy.AccessRule{Repositories: policy.Patterns{"teams/*/public/**"}, Delete: logins}, true, false},
	} {
		s := newSite(t)
		c.rule.Name = "open"
		s.withTeams("dev").Access.Rules = []policy.AccessRule{c.rule, {Name: "elsewhere", Repositories: policy.Patterns{"base/**"}, Push: logins}}
		s.createTeam("teams/bank", map[string]policy.Role{"dev": policy.Developer})
		s.image("teams/bank/public/app", "ci", amd64, nil, nil, "1")
		s.signIn("dev")
		page := s.expect(http.StatusOK, "/ui/team/bank")
		assert.Equal(t, c.warns, strings.Contains(page, "Warning"), c.rule)
		assert.Equal(t, c.public, strings.Contains(page, ">public<"), c.rule)
		assert.Equal(t, c.public, strings.Contains(page, "1 public"), c.rule)
		var home TeamPage
		s.view("/ui/team/bank", &home)
		assert.Equal(t, []string{"open"}, home.OpenedBy, c.rule)
	}
}

func TestTeamPageListsAccessWithoutARole(t *testing.T) {
	s := newSite(t)
	staff := []string{"group:company:staff"}
	s.withTeams("lea", "dev").Access.Rules = []policy.AccessRule{
		{Name: "company", Repositories: policy.Patterns{"secret/**", "**"}, Pull: []string{"users"}, Push: staff, Delete: staff},
		{Name: "elsewhere", Repositories: policy.Patterns{"base/**"}, Push: staff},
	}
	s.createTeam("teams/bank", map[string]policy.Role{"lea": policy.Lead, "dev": policy.Developer})
	for user, clients := range map[string][]string{"lea": staff, "dev": nil} {
		s.signIn(user)
		var home TeamPage
		s.view("/ui/team/bank", &home)
		require.Equal(t, []TeamGrant{{"company", []string{"teams/bank/**"}, []policy.Action{policy.Push, policy.Delete}, clients}}, home.GrantedBy)
		require.Contains(t, s.expect(http.StatusOK, "/ui/team/bank"), "clients without a role</a> push or delete here")
	}
}

func TestTeamPageBeginsWithWhatNeedsAttention(t *testing.T) {
	s := newSite(t, withRules(t, signaturetest.NewSigner(t), policy.PullRule{Name: "safe", Repositories: policy.Patterns{"**"}, Severity: scan.Critical, Enforce: true}))
	rules := s.withTeams("lea", "dev", "guest")
	rules.TeamRetention = true
	rules.Quotas = []policy.Quota{{Name: "all", Prefix: "{user}", Tags: 4}, {Name: "each", Repositories: policy.Patterns{"**"}, Tags: 3}}
	var obstacle string
	s.handler.opt.TeamRetention = teamretention.New(s.images, s.handler.opt.Teams, func(policy.Action) string { return obstacle })
	shop := s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "dev": policy.Developer, "guest": policy.Reader, "robot:ci@shop": policy.Developer})
	s.createTeam("teams/bank", map[string]policy.Role{"dev": policy.Developer, "robot:ci@bank": policy.Developer})
	_, err := s.handler.opt.TeamRetention.Save(t.Context(), shop, "", []teamretention.Rule{{Name: "reviews", Tags: []string{"pr-*"}, Newest: 2}}, "lea")
	require.NoError(t, err)
	s.robotToken("robot:ci@shop", "lasting", 90*24*time.Hour)
	attention := func(user string) string {
		s.signIn(user)
		s.handler.RulesChanged()
		s.handler.reports.Forecast.Get(t.Context(), time.Minute)
		s.handler.reports.Quotas.Get(t.Context(), time.Minute)
		return strings.Join(matches(`(?s)<section class="attention"(.*?)</section>`, s.expect(http.StatusOK, "/ui/team/shop")), "")
	}
	require.Empty(t, attention("lea"))

	push := func(repository, tag string, findings ...scan.Finding) digest.Digest {
		image := s.image(repository, "ci", amd64, []string{"RUN"}, [][]byte{[]byte(tag)}, tag)
		s.storeFindings(repository, image.Digest, findings...)
		s.handler.Changed(repository)
		return image.Digest
	}
	for _, namespace := range []string{"shop", "teams/bank"} {
		s.images.Pulled(namespace+"/api", push(namespace+"/api", "requested", lodash))
		s.images.Pulled(namespace+"/api", push(namespace+"/api", "clean"))
		s.images.Pulled(namespace+"/api", push(namespace+"/api", "both", lodash))
		push(namespace+"/web", "newest", lodash)
	}
	s.robotToken("robot:ci@shop", "nightly", 6*24*time.Hour)
	s.robotToken("robot:ci@bank", "other", 6*24*time.Hour)
	obstacle = "deletion is off"

	forMembers := []string{"shop/api:requested", "shop/api:both", "shop/web:newest", "because deletion is off"}
	forPushers := []string{"quota of shop/ is 100% full", "quota of shop/api is 100% full"}
	forLeads := []string{"1 token will expire", "“nightly” of robot:ci@shop in 6 days"}
	for rank, user := range []string{"guest", "dev", "lea"} {
		text := attention(user)
		for needed, items := range [][]string{forMembers, forPushers, forLeads} {
			for _, item := range items {
				assert.Equal(t, rank >= needed, strings.Count(text, item) == 1, "%s for %s in %s", item, user, text)
			}
		}
		assert.NotRegexp(t, "bank|clean|lasting|more", text, user)
	}
}

func TestActivityHasOneSentenceForEachPush(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead})
	first := s.image("shop/app", "ci", amd64, nil, nil)
	second := s.image("shop/app", "ci", arm64, nil, nil)
	tagged := s.put("shop/app", registrytest.IndexOf(first, second), "ci")
	sbom := s.refer("shop/app", tagged, "application/spdx+json", spdx("1")).Digest
	index, newer, lone := tagged.Digest, digest.FromString("newer"), digest.FromString("lone")
	before, after := s.pushVersion("shop/app", "before"), s.pushVersion("shop/app", "after")
	signature := "sha256-" + index.Encoded() + ".sig"
	push := func(user, repository string, d digest.Digest, tags ...string) access.Record {
		return access.Record{Action: access.Push, User: user, Repository: repository, Digest: d, Tags: tags}
	}
	deletion := func(user, repository, tag string) access.Record {
		return access.Record{Action: access.Delete, User: user, Repository: repository, Digest: digest.FromString(tag), Tags: []string{tag}}
	}
	var want []string
	at := time.Now()
	for _, step := range []struct {
		after    time.Duration
		record   access.Record
		sentence string
	}{
		{0, push("ci", "shop/app", first.Digest), ""},
		{time.Second, push("ci", "shop/app", before), "ci pushed shop/app@" + before.Encoded()[:12] + "."},
		{time.Second, push("bob", "shop/app", lone), "bob pushed shop/app@" + lone.Encoded()[:12] + "."},
		{time.Second, push("ci", "shop/web", lone), "ci pushed shop/web@" + lone.Encoded()[:12] + "."},
		{time.Minute, push("ci", "shop/app", second.Digest), ""},
		{time.Second, push("ci", "shop/app", index, "latest"), ""},
		{time.Second, push("ci", "shop/app", index, "1.0"), "ci pushed shop/app:1.0, latest (" + index.Encoded()[:12] + ")."},
		{time.Second, push("ci", "shop/app", sbom), ""},
		{time.Second, push("ci", "shop/app", after), "ci pushed shop/app@" + after.Encoded()[:12] + "."},
		{time.Second, push("ci", "shop/app", digest.FromString("signature"), signature), ""},
		{time.Second, push("ci", "shop/app", newer, "latest"), "ci pushed shop/app:latest (" + newer.Encoded()[:12] + ")."},
		{time.Second, push("ci", "shop/app", index, "latest"), "ci pushed shop/app:latest (" + index.Encoded()[:12] + ")."},
		{time.Second, access.Record{Action: access.Delete, User: "ci", Repository: "shop/app", Digest: lone}, "ci deleted shop/app@" + lone.Encoded()[:12] + "."},
		{0, deletion("ci", "shop/app", "a"), ""},
		{time.Second, deletion("ci", "shop/app", "b"), "ci deleted shop/app:a, b."},
		{0, deletion("lea", "shop/app", "c"), "lea deleted shop/app:c."},
		{0, deletion("lea", "shop/web", "d"), "lea deleted shop/web:d."},
		{time.Hour, deletion("lea", "shop/web", "e"), "lea deleted shop/web:e."},
		{time.Hour, push("ci", "shop/app", lone, signature), "ci pushed an attachment of shop/app@" + index.Encoded()[:12] + "."},
		{0, access.Record{Action: access.ActionUndelete, User: "lea", Repository: "shop/app", Tags: []string{"1.0"}}, "lea restored shop/app:1.0."},
		{0, access.Record{Action: access.ActionTeamAdd, User: "lea", Team: "shop", For: "<b>", Role: policy.Reader}, "lea made <b> a reader."},
		{0, access.Record{Action: access.ActionTeamRetentionSet, User: "lea", Team: "shop"}, "lea saved the team's retention rules."},
		{0, access.Record{Action: "later action", Repository: "shop/app"}, "anonymous later action: shop/app."},
	} {
		at = at.Add(step.after)
		step.record.Time = at
		s.trail().add(step.record)
		if step.sentence != "" {
			want = append([]string{step.sentence}, want...)
		}
	}
	s.signIn("lea")
	page := s.expect(http.StatusOK, "/ui/team/shop/activity")
	require.Equal(t, want, matches(`<li>(.*) <time`, page))
	require.Contains(t, page, `href="/ui/image/shop/app@`+string(newer)+`"`, "the link stays true when the tag moves")
	var home TeamPage
	s.view("/ui/team/shop", &home)
	require.Len(t, home.Activity.Events, 23, "the JSON has every record")
}

func TestAddingAMemberChangesNoRole(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "robot:ci@shop": policy.Lead})
	s.signIn("lea")
	for tab, typed := range map[string]string{"members": "member=lea&role=developer", "robots": "robot=ci&role=lead"} {
		require.Contains(t, s.expect(http.StatusOK, "/ui/team/shop/"+tab), `name="only_new" value="true"`)
		form := strings.NewReader("team=shop&only_new=true&" + typed)
		w := registrytest.Record(s.handler, http.MethodPost, "/ui/teams/add", form, "Content-Type", route.FormType)
		require.Equal(t, http.StatusConflict, w.Code)
		require.Contains(t, w.Body.String(), "is already a lead")
	}
}

func TestOnlyAdministratorsGetEverybodySuggested(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea", "dev", "colleague", "banker", "loner")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "dev": policy.Developer})
	s.createTeam("teams/web", map[string]policy.Role{"lea": policy.Reader, "colleague": policy.Lead, "group:company:web": policy.Reader, "robot:ci@web": policy.Reader})
	s.createTeam("teams/bank", map[string]policy.Role{"banker": policy.Lead, "company:ann": policy.Reader, policy.EveryLogin: policy.Reader})
	suggested := func(path string) []string {
		list := regexp.MustCompile(`<datalist.*</datalist>`).FindString(s.expect(http.StatusOK, path))
		return matches(`value="([^"]*)"`, list)
	}
	s.signIn("lea")
	require.Equal(t, []string{"colleague", "group:company:web"}, suggested("/ui/team/shop/members"))
	require.Empty(t, suggested("/ui/teams"))
	s.people.viewer.Admin = true
	require.Equal(t, []string{"banker", "colleague", "company:ann", "group:company:web", "loner", "users"}, suggested("/ui/team/shop/members"))
	require.Contains(t, suggested("/ui/teams"), "dev")
}

func TestUsersOfAnIssuerWithoutASignInAreMarked(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea")
	s.handler.opt.Issuers = []string{"company", "github"}
	members := make(map[string]policy.Role)
	for _, name := range []string{"lea", "company:bob", "company:bbo", "group:company:staff", "github:acme/app"} {
		members[name] = policy.Lead
	}
	s.createTeam("shop", members)
	_, err := s.handler.opt.Tokens.SignedIn(t.Context(), access.Identity{User: policy.User{Name: "company:bob"}})
	require.NoError(t, err)
	s.signIn("lea")
	require.Equal(t, []string{"company:bbo"}, matches(`(.*) <span[^>]*>no sign-in recorded`, s.expect(http.StatusOK, "/ui/team/shop/members")))
}

func TestRobotsAppearWithTheirTokens(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea", "dev")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "dev": policy.Developer, "robot:ci@shop": policy.Developer, "robot:deploy@shop": policy.Reader})
	s.robotToken("robot:ci@shop", "of ci", time.Hour)
	s.robotToken("robot:deploy@shop", "of deploy", time.Hour)
	s.signIn("lea")
	robots := matches(`(?s)<section class="robot"(.*?)</section>`, s.expect(http.StatusOK, "/ui/team/shop/robots"))
	require.Len(t, robots, 2)
	for i, name := range []string{"ci", "deploy"} {
		require.Contains(t, robots[i], fmt.Sprintf("robot:%s@shop", name))
		require.Contains(t, robots[i], "of "+name)
		require.NotContains(t, robots[1-i], "of "+name)
	}
	s.signIn("dev")
	require.NotRegexp(t, "of ci|<dialog", s.expect(http.StatusOK, "/ui/team/shop/robots"))
}

// Replaying the rows of any history gives each tag the same sequence of images as the history.
func TestActivityKeepsEveryChangeOfATag(t *testing.T) {
	changesOf := func(events []TeamEvent, tag string) (changes []string) {
		for _, e := range events {
			if slices.Contains(e.Tags, tag) {
				changes = append(changes, e.Action+" "+string(e.Digest))
			}
		}
		return slices.Compact(changes)
	}
	random := rand.New(rand.NewPCG(1, 0))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	for range 2000 {
		events := make([]TeamEvent, 8)
		for i := range events {
			events[i] = TeamEvent{
				Action: pick(access.Push, access.Push, access.Push, access.Delete), User: pick("ci", "ci", "bob"),
				Repository: "shop/app", Tags: []string{pick("1", "latest")}, Digest: digest.Digest(pick("A", "B", "C")),
			}
		}
		for _, tag := range []string{"1", "latest"} {
			require.Equal(t, changesOf(events, tag), changesOf(joinPushes(events), tag), "%s in %v", tag, events)
		}
	}
}

func TestActivityFilterMatchesWholeTags(t *testing.T) {
	push := TeamEvent{Action: access.Push, User: "ann", Repository: "shop/api", Tags: []string{"1.20"}}
	for filter, want := range map[string]bool{"api:1.2": false, "ann API:1.20": true, "1.2": true} {
		require.Equal(t, want, activityQuery{Filter: filter}.matches("shop", push), filter)
	}
}

func TestPeopleLinksOnlyToVisibleTeams(t *testing.T) {
	s := newSite(t)
	s.withTeams("eve", "dev")
	s.createTeam("shop", map[string]policy.Role{"eve": policy.Reader})
	s.createTeam("teams/bank", map[string]policy.Role{"dev": policy.Developer})
	s.signIn("eve")
	s.people.viewer.Auditor = true
	page := s.expect(http.StatusOK, "/ui/people")
	require.Contains(t, page, "<div>bank ")
	require.Equal(t, []string{"shop"}, matches(`class="do" href="/ui/team/(\w+)"`, page))
}

func TestRelativePatternsOfARobotsToken(t *testing.T) {
	rules := &policy.Access{TeamPrefix: "teams", Rules: []policy.AccessRule{{Repositories: policy.Patterns{"base/go", "{user}/**"}}}}
	for _, pattern := range []string{"app", "my.app", "app-*", "app/**", "sub/app", "base"} {
		require.True(t, isRelative(rules, pattern), pattern)
	}
	for _, pattern := range []string{"**", "teams/bank/app", "base/*", "docker.io/library/alpine", "not valid"} {
		require.False(t, isRelative(rules, pattern), pattern)
	}
}

func TestTeamSizeDoesNotPredateItsRepositories(t *testing.T) {
	s := newSite(t)
	s.withTeams("dev")
	s.createTeam("shop", map[string]policy.Role{"dev": policy.Developer})
	s.signIn("dev")
	require.NoError(t, s.handler.reports.Space.Get(t.Context(), time.Minute).Err)
	s.image("shop/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	s.handler.Changed("shop/app")
	var home TeamPage
	s.view("/ui/team/shop", &home)
	require.NotEqual(t, new(int64(0)), home.Bytes)
	require.Len(t, home.Repositories, 1)
}

func TestTokensOfAFormerLeadShareOneWarning(t *testing.T) {
	s := newSite(t)
	s.withTeams("lea", "max")
	shop := s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead, "max": policy.Lead, "robot:ci@shop": policy.Developer})
	for range 7 {
		_, _, err := s.handler.opt.Tokens.Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:ci@shop"}, By: "lea", Expires: time.Now().Add(time.Hour)})
		require.NoError(t, err)
	}
	current, err := s.handler.opt.Teams.Read(t.Context())
	require.NoError(t, err)
	warnings := s.handler.leftByLead(t.Context(), current.Find(shop.Name), "lea")
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0], "7 tokens of robot:ci@shop, which lea has created")
}

func TestViewerWithoutAUsableSession(t *testing.T) {
	s := newSite(t)
	s.withTeams()
	s.people.viewer = access.Viewer{Users: true, May: func(string, string) bool { return false }}
	require.Contains(t, s.expect(http.StatusUnauthorized, "/ui/team/shop"), "Sign in to continue.")

	s.people.viewer.IsUnchecked = true
	for _, path := range []string{"/ui/", "/ui/people", "/ui/team/shop"} {
		s.expect(http.StatusServiceUnavailable, path)
		s.expect(http.StatusServiceUnavailable, path, "Accept", "application/json")
	}
	s.expect(http.StatusOK, "/ui/login")
}
