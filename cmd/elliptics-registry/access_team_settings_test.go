package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// teamReceiver records the paths and bodies of the webhooks that it gets.
type teamReceiver struct {
	*httptest.Server
	mu  sync.Mutex
	got []string
}

func newTeamReceiver(t *testing.T) *teamReceiver {
	r := new(teamReceiver)
	r.Server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
		body, err := io.ReadAll(request.Body)
		assert.NoError(t, err)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.got = append(r.got, request.URL.Path+" "+string(body))
	}))
	t.Cleanup(r.Close)
	return r
}

func (r *teamReceiver) has(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.got, func(request string) bool { return strings.Contains(request, text) })
}

func (r *teamReceiver) teamKeys() string {
	return fmt.Sprintf("teams: {prefix: teams, immutable: true, webhooks: [%q]}", r.URL)
}

func (r *teamReceiver) newSite(t *testing.T, fake *s3test.Server) teamSite {
	s := newSiteWithTeams(t, fake)
	s.Configure("teams: {prefix: teams}", r.teamKeys()+"\n  retention: [{name: company, repositories: ['**'], tags: [r1], pushed: 365d}]")
	s.Configure("tags: 2}", "tags: 20}")
	return s
}

// pushRelease pushes an index to a tag of teams/shop/app, and returns the status.
func pushRelease(c registrytest.Client, tag, content string) int {
	m := registrytest.EmptyIndex(content)
	return c.Do("PUT", "/v2/teams/shop/app/manifests/"+tag, m.Content, "Content-Type", m.MediaType).StatusCode
}

// awaitEvent pushes until the receiver gets the event, because a machine finds a new webhook only
// after some seconds.
func (r *teamReceiver) awaitEvent(t *testing.T, c registrytest.Client, tag string) {
	attempt := 0
	clitest.Await(t, "the event for "+tag, func() bool {
		attempt++
		pushRelease(c, tag, fmt.Sprint(attempt))
		return r.has(`"tag":"` + tag + `"`)
	})
}

func TestTeamImmutableAndWebhookCommands(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver, unlisted := newTeamReceiver(t), newTeamReceiver(t)
	s := receiver.newSite(t, s3test.NewServer(t))
	s.startWithTeams()
	pushRelease(s.As("dev"), "r1", "first")
	pushRelease(s.As("dev"), "r2", "first")

	const add = "team immutable add URL shop releases --tags r*"
	require.Regexp(t, `^covers teams/shop/app:r1 \(the retention rule "company".*\ncovers teams/shop/app:r2\n.*: 2, .* 1\n$`, s.byURL(cli.StatusUsage, add).Out)
	s.requireConsent(add)
	s.byURL(cli.StatusUsage, add+" --yes --repositories=")
	require.Equal(t, "no immutability rules\n", s.byURL(0, "team immutable list URL shop").Out)
	s.byURL(0, add+" --yes")
	require.Equal(t, http.StatusForbidden, pushRelease(s.As("root"), "r1", "second"))
	require.Contains(t, s.Run(cli.StatusProblems, "rm teams/shop/app:r1"), `rule "releases of team shop"`, "a local command enforces the rule")
	require.Contains(t, s.post(http.StatusConflict, "root", "teams/remove", `{"team": "shop"}`), "remove them first")
	require.NotContains(t, s.post(http.StatusOK, "root", "plan", `{"configuration": "policy: {}"}`), "shop/app:r1", "no configuration ends the rule")
	for _, user := range []string{"dev", "other"} {
		for _, op := range []string{"immutable/remove", "webhooks/remove", "webhooks/test"} {
			s.post(http.StatusForbidden, user, "teams/"+op, `{"team": "shop", "name": "releases"}`)
		}
		s.post(http.StatusForbidden, user, "teams/immutable/add", `{"team": "shop", "name": "a", "tags": "*"}`)
		s.post(http.StatusForbidden, user, "teams/webhooks/add", `{"team": "shop", "name": "a", "actions": "push", "url": "`+receiver.URL+`"}`)
	}
	s.post(http.StatusNotFound, "other", "teams/immutable/remove", `{"team": "bank", "name": "releases"}`)
	s.Must(http.StatusForbidden, "dev", "GET", "/ui/team/shop/webhooks", "", nil)
	s.byURL(0, "team immutable rm URL shop releases")
	require.Equal(t, http.StatusCreated, pushRelease(s.As("dev"), "r1", "second"))

	listed, other := strings.TrimPrefix(receiver.URL, "http://"), strings.TrimPrefix(unlisted.URL, "http://")
	for _, to := range []string{unlisted.URL, "http://" + listed + "@" + other, "http://" + other + "#@" + listed, "http://" + other + "/" + listed, "https://" + listed} {
		require.Contains(t, s.byURL(cli.StatusUsage, "team webhook add URL shop a --to "+to).ErrOut, "policy.teams.webhooks lists")
	}
	hook := "team webhook add URL shop deploy --to " + receiver.URL + "/s3cr3t"
	for _, header := range []string{"Host: " + other, "Content-Length: 1", "webhook-id: a", "A B: s3cr3t", "A: s3cr3t\nHost: " + other, "s3cr3t"} {
		require.NotContains(t, s.byURL(cli.StatusUsage, hook+" --header-file "+filetest.Temp(t, "header", header)).Text(), "s3cr3t")
	}
	s.byURL(cli.StatusUsage, hook+" --actions pull")
	require.Regexp(t, `^whsec_\S{44}\n$`, s.byURL(0, hook+" --header-file "+filetest.Temp(t, "header", "\ufeffAuthorization: s3cr3t\r\n")).Out)
	s.byURL(cli.StatusUsage, hook)
	require.Equal(t, "sent a test: 200 OK\n", s.byURL(0, "team webhook test URL shop deploy").Out)
	const list = "team webhook list URL shop"
	require.Contains(t, s.byURL(0, list).Out, "deploy: test teams/shop: 200 OK")
	receiver.awaitEvent(t, s.As("dev"), "latest") // Its pushes can displace the test from the list.
	require.NotContains(t, s.byURL(0, list).Out, "s3cr3t")

	s.post(http.StatusCreated, "lea", "teams/webhooks/add", `{"team": "shop", "name": "mine", "actions": "push", "url": "`+receiver.URL+`"}`)
	require.Contains(t, s.byURL(0, "team rm-member URL shop lea").ErrOut, `keeps the webhook "mine"`)
	s.ShutDown()
	s.Configure(receiver.URL, unlisted.URL)
	require.NoError(t, s.Start())
	require.Contains(t, s.byURL(cli.StatusProblems, "team webhook test URL shop deploy").ErrOut, "no longer lists its address")
	require.Equal(t, http.StatusCreated, pushRelease(s.As("dev"), "stopped", "a"))
	s.byURL(0, "team webhook rm URL shop deploy")
	s.ShutDown()
	require.False(t, receiver.has("stopped"))
	require.Empty(t, unlisted.got)
}

func TestEveryCopyCarriesATeamsRulesAndWebhooks(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver, fake := newTeamReceiver(t), s3test.NewServer(t)
	hq, older := receiver.newSite(t, fake), receiver.newSite(t, fake)
	hq.startWithTeams()
	hq.byURL(0, "team webhook add URL shop removed --to "+receiver.URL+"/removed")
	var first bucket.Status
	hq.JSON(0, "bucket sync", &first)
	hq.Run(0, "export "+hq.Dir+"/old")
	hq.ShutDown()
	hq.CopyDataTo(&older.Site)
	require.NoError(t, hq.Start())
	hq.byURL(0, "team webhook rm URL shop removed")
	hq.byURL(0, "team webhook add URL shop deploy --to "+receiver.URL)
	hq.byURL(0, "team immutable add URL shop releases --tags r* --yes")
	hq.Run(0, "bucket sync")
	hq.Run(0, "export "+hq.Dir+"/new")
	hq.ShutDown()

	requireSettings := func(s teamSite, webhooks ...string) {
		t.Helper()
		require.NoError(t, s.Start())
		require.Len(t, registrytest.Decode[ops.TeamImmutable](t, string(s.Get("lea", "/ui/team/shop/immutable"))).Rules, 1)
		var names []string
		for _, h := range registrytest.Decode[ops.TeamWebhooks](t, string(s.Get("lea", "/ui/team/shop/webhooks"))).Webhooks {
			names = append(names, h.Name)
		}
		require.Equal(t, webhooks, names)
	}
	for i, commands := range [][]string{
		{importLogins, "import " + hq.Dir + "/old --tokens"},
		{"import " + hq.Dir + "/new --logins-only"},
		{"import " + hq.Dir + "/new --tokens"},
	} {
		dr := receiver.newSite(t, fake)
		dr.Configure("s3://images/production", fmt.Sprint("s3://images/second", i))
		require.NoError(t, dr.Start())
		dr.ShutDown()
		for _, command := range commands {
			dr.Run(0, command)
		}
		requireSettings(dr, "deploy")
		require.Equal(t, http.StatusCreated, pushRelease(dr.As("dev"), "r1", "first"))
		require.Equal(t, http.StatusForbidden, pushRelease(dr.As("dev"), "r1", "second"))
		receiver.awaitEvent(t, dr.As("dev"), fmt.Sprint("site", i))
		dr.byURL(0, "team webhook test URL shop deploy")
		dr.byURL(0, "team immutable add URL shop more --tags s* --yes")
		dr.ShutDown()
	}

	earlier := receiver.newSite(t, fake)
	earlier.Run(0, "restore s3://images/production --drill --tokens --snapshot "+first.Snapshot)
	requireSettings(earlier, "deploy")

	require.Contains(t, older.Run(cli.StatusProblems, "bucket sync"), `an immutability rule of the team "shop"`)
	older.Run(0, "bucket claim")
	requireSettings(older)
	require.False(t, receiver.has("/removed"))
}

func TestATeamsSettingsReachEveryMachine(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver := newTeamReceiver(t)
	users := filetest.Temp(t, "users", clitest.UsersWith(t, clitest.WorldPassword, "root", "lea"))
	members := clitest.StartSite(t, "cluster", strings.NewReplacer("USERS", users, "teams: {prefix: teams}", receiver.teamKeys(), "tags: 2}", "tags: 20}").Replace(teamSections))
	lea := func(i int) registrytest.Client { return members[i].API().As("lea", clitest.WorldPassword) }
	members[0].API().As("root", clitest.WorldPassword).PostJSON(http.StatusOK, "/ui/teams/create", `{"team": "shop", "lead": "lea"}`)
	require.Equal(t, http.StatusCreated, pushRelease(lea(0), "r1", "first"))
	lea(0).PostJSON(http.StatusOK, "/ui/teams/immutable/add", `{"team": "shop", "name": "releases", "tags": "r*"}`)
	lea(0).PostJSON(http.StatusCreated, "/ui/teams/webhooks/add", `{"team": "shop", "name": "deploy", "actions": "push", "url": "`+receiver.URL+`"}`)
	require.Contains(t, lea(1).PostJSON(http.StatusOK, "/ui/teams/webhooks/test", `{"team": "shop", "name": "deploy"}`).Text(), "200 OK")

	members[0].Kill()
	for _, i := range []int{1, 2} {
		clitest.Await(t, "the rule", func() bool {
			return strings.Contains(lea(i).Do("GET", "/ui/image/teams/shop/app:r1", nil).Text(), `"immutable": true`)
		})
		receiver.awaitEvent(t, lea(i), fmt.Sprint("machine", i))
		require.Equal(t, http.StatusForbidden, pushRelease(lea(i), "r1", "second"))
		require.Contains(t, lea(i).Expect(http.StatusOK, "GET", "/ui/team/shop", nil, "Accept", "text/html").Text(), "of 20 tags")
	}
}

func TestTheRecipeForTeamsWorksAfterInit(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver := newTeamReceiver(t)
	settings, password := clitest.Initialize(t, "127.0.0.1:5443", "--tls", "self-signed", "--admin", "alice", "--teams")
	servertest.Edit(t, settings.File, `#webhooks: ["https://ci.example.com"`, `webhooks: ["`+receiver.URL+`"`)
	live := clitest.ServeInitialized(t, servertest.Load(t, settings.File), password)
	dir := t.TempDir()
	filetest.Write(t, filepath.Join(dir, "config.json"), clitest.DockerConfig(live.URL, "alice:"+password))
	env := []string{"DOCKER_CONFIG=" + dir, "SSL_CERT_FILE=" + settings.Config.HTTP.TLS.Certificate}
	for _, name := range []string{"bob", "carol"} {
		clitest.RunProgram(t, env, "user", "invite", live.URL, name).Expect(t, 0)
	}
	local := strings.NewReplacer("https://registry.example.com", live.URL, "https://ci.example.com", receiver.URL, "'", "")
	commands := regexp.MustCompile(`(?m)^\$ elliptics-registry ([^>\n]+)`).FindAllStringSubmatch(filetest.Read(t, "../../docs/recipes/teams.md"), -1)
	require.NotEmpty(t, commands)
	for _, command := range commands {
		clitest.RunProgram(t, env, strings.Fields(local.Replace(command[1]))...).Expect(t, 0)
	}
}
