package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestTheRecipeForTeamsInGit(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	page := filetest.Read(t, "../../docs/recipes/teams-in-git.md")
	block := func(name string) string {
		return regexp.MustCompile("(?s)<!-- " + name + " -->\n```\\w+\n(.*?)```").FindStringSubmatch(page)[1]
	}
	rule := regexp.MustCompile(`\{.*\}`).FindString(block("rule"))
	sections := strings.Replace(teamSections, "access: [", "access: ["+rule+", ", 1)
	s := teamSite{clitest.NewAuditedSite(t, s3test.NewServer(t), []string{"root", "gitops", "priya"}, sections)}
	s.Configure("storage: {", "storage: {delete: {enabled: true}, ")
	images := s.Serve()
	local := strings.NewReplacer("https://registry.example.com", s.Base, "teams.yml", s.Dir+"/teams.yml", "check-token", s.Dir+"/check-token")
	follow := func(status int, user, name string) (r clitest.Result) {
		t.Helper()
		s.Write("config.json", clitest.DockerConfig(s.Base, user+":"+clitest.WorldPassword))
		for line := range strings.Lines(local.Replace(block(name))) {
			command, file, isRedirected := strings.Cut(strings.TrimSpace(line), " > ")
			r = clitest.RunProgram(t, []string{"DOCKER_CONFIG=" + s.Dir}, strings.Fields(command)[2:]...)
			require.Equal(t, status, r.Status, "%s%s%s", line, r.Out, r.ErrOut)
			if isRedirected {
				filetest.Write(t, file, r.Out)
			}
		}
		return r
	}
	follow(0, "gitops", "token")
	follow(0, "gitops", "begin")
	follow(0, "nobody", "nightly")

	s.Write("teams.yml", block("file"))
	require.Contains(t, follow(cli.StatusUsage, "nobody", "pull request").ErrOut, `line 4: "bob" cannot be a developer`)
	s.manage(http.StatusCreated, "invite", `{"name": "bob"}`)
	require.Contains(t, follow(0, "nobody", "pull request").Out, `would add "priya" to the team "payments" as a lead`)
	s.byURL(cli.StatusUsage, local.Replace("team apply URL teams.yml --token-file check-token"))
	follow(cli.StatusProblems, "nobody", "nightly")
	follow(0, "gitops", "merge")
	images.Image("teams/payments/app", "1", "priya", "release", nil)
	require.Equal(t, asLead, rightsIn("payments", s.As("priya")))
	follow(0, "priya", "merge")
	follow(0, "gitops", "begin")
	follow(0, "nobody", "nightly")

	s.Write("teams.yml", strings.ReplaceAll(block("file"), "payments", "billing"))
	follow(0, "root", "rename")
	follow(0, "root", "remove")
	s.As("priya").Expect(http.StatusOK, "GET", "/v2/teams/billing/app/tags/list", nil)

	require.Contains(t, s.byURL(0, "user rm URL bob").ErrOut, "if you keep teams in a file")
	follow(cli.StatusUsage, "gitops", "merge")
}

func TestTeamApplyEndsTokensOnlyOnRequest(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	robot := s.login("token", s.startWithTeams().Secret)
	apply := "team apply URL " + s.Write("teams.yml", "teams: {shop: {lead: [lea]}}")
	require.Contains(t, s.byURL(0, apply+" -d").ErrOut, "--remove-robots")
	require.Equal(t, asDeveloper, rightsIn("shop", s.As("dev")))
	require.Equal(t, 2, registrytest.Decode[accesscmd.AppliedTeams](t, s.byURL(cli.StatusProblems, apply+" --json").Out).Applied)
	require.Equal(t, []string{asOutsider, asDeveloper}, []string{rightsIn("shop", s.As("dev")), rightsIn("shop", robot)})
	s.byURL(cli.StatusProblems, apply+" --check")
	s.byURL(0, apply+" --remove-robots")
	require.Equal(t, asUnknown, rightsIn("shop", robot))
}

func TestTeamApplyPreviewsHideNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	s.startWithTeams()
	apply := "team apply URL " + s.Write("teams.yml", `teams: {shop: {developer: [dev, "robot:ci@shop"]}}`)
	preview := s.byURL(0, apply+" --dry-run")
	require.Contains(t, preview.Out, "the file omits 1 team: bank")
	require.Contains(t, preview.ErrOut, "has no lead left")
	require.Contains(t, preview.ErrOut, "robot:ci@shop")
	require.Equal(t, strings.Replace(preview.ErrOut, "would revoke", "revoked", 1), s.byURL(0, apply).ErrOut)

	require.Contains(t, s.byURL(0, apply+" --check").Out, "the file omits 1 team: bank")
	for _, flags := range []string{" --check", " --dry-run", ""} {
		require.Contains(t, s.byURL(cli.StatusProblems, apply+flags+" --all-teams").Out, "the file omits 1 team: bank")
	}
	require.Equal(t, asLead, rightsIn("bank", s.As("other")))
	s.post(http.StatusForbidden, "other", "teams/plan", `{"file": "teams: {}", "all_teams": true}`)
	require.NotContains(t, s.post(http.StatusOK, "other", "teams/plan", `{"file": "teams: {}"}`), "shop")
}

func TestTeamApplyAtScale(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := newSiteWithTeams(t, s3test.NewServer(t))
	s.Serve()
	stored := teams.New(s.Storage.Store())
	file := "teams:\n"
	for i := range 300 {
		team, err := stored.Create(t.Context(), fmt.Sprint("teams/t", i))
		require.NoError(t, err)
		var names []string
		for j := range 20 {
			names = append(names, fmt.Sprint("robot:r", j))
			require.NoError(t, stored.SetRole(t.Context(), team, policy.User{Name: names[j]}, policy.Reader))
		}
		file += fmt.Sprintf("  %s: {reader: [%s]}\n", team.Name, strings.Join(names, ", "))
	}

	base, err := url.Parse(s.Base)
	require.NoError(t, err)
	var requests, failing atomic.Int32
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == failing.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		httputil.NewSingleHostReverseProxy(base).ServeHTTP(w, r)
	}))
	defer proxy.Close()
	s.Write("config.json", clitest.DockerConfig(proxy.URL, "root:"+clitest.WorldPassword))
	apply := func(status int, text string) (result accesscmd.AppliedTeams, sent int32) {
		requests.Store(0)
		r := clitest.RunProgram(t, []string{"DOCKER_CONFIG=" + s.Dir}, "team", "apply", proxy.URL, s.Write("teams.yml", text), "--json")
		require.Equal(t, status, r.Status, r.ErrOut)
		return registrytest.Decode[accesscmd.AppliedTeams](t, r.Out), requests.Load()
	}
	_, withoutTeams := apply(0, "teams: {}")
	result, sent := apply(0, file)
	require.Equal(t, withoutTeams, sent)
	require.Empty(t, result.Changes)
	require.NotContains(t, filetest.Read(t, filepath.Join(s.Dir, "audit.log")), `"team `)

	file += "  new: {lead: [lea], reader: [dev]}\n"
	failing.Store(sent + 2)
	result, _ = apply(cli.StatusIncomplete, file)
	require.Equal(t, 1, result.Applied)
	failing.Store(0)
	result, _ = apply(0, file)
	require.Equal(t, []ops.TeamChange{
		{Action: ops.MemberAdded, Team: "new", Member: "lea", Role: policy.Lead}, {Action: ops.MemberAdded, Team: "new", Member: "dev", Role: policy.Reader},
	}, result.Changes)
}
