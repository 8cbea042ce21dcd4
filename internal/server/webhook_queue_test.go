package server_test

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// startWithTeamHook gives the team shop the webhook "deploy" for the tags v*.
func startWithTeamHook(t *testing.T, receiver string) *running {
	r := startWithTeams(t)
	r.reloadWith("[shop]}", fmt.Sprintf("[shop], retention: true, immutable: true, webhooks: [%q]}", receiver))
	r.changeTeam(http.StatusCreated, "lea", "webhooks/add", fmt.Sprintf(`{"team": "shop", "name": "deploy", "url": %q, "repositories": ["a*"], "tags": ["v*"]}`, receiver))
	return r
}

func (r *running) teamPage(path string) string {
	return as(r.t, "lea").Expect(http.StatusOK, "GET", r.url+"/ui/team/shop"+path, nil, "Accept", "text/html").Text()
}

func (r *running) teamHook() ops.Webhook {
	page := as(r.t, "lea").Expect(http.StatusOK, "GET", r.url+"/ui/team/shop/webhooks", nil, "Accept", "application/json")
	return registrytest.Decode[ops.TeamWebhooks](r.t, page.Text()).Webhooks[0]
}

func TestATeamsEventsSurviveARestartUnlessTheyAreOld(t *testing.T) {
	longtest.Skip(t)
	server.SetFlushTimeout(t, time.Millisecond)
	receiver, received := newReceiver(t)
	repair := receiver.failWith(respondWith(http.StatusServiceUnavailable))
	r := startWithTeamHook(t, receiver.url)
	r.pushAs("lea", "shop/api", "v1", http.StatusCreated)
	for _, tag := range []string{"v2", "v3", "v2", "dev"} {
		r.pushAs("lea", "shop/app", tag, http.StatusCreated)
	}
	requireSoon(t, func() bool { return r.teamHook().IsFailing() }, "the failure does not show")
	require.Contains(t, r.teamPage(""), "The webhook “deploy” is failing")
	require.Regexp(t, `(?s)shop/<wbr>a\*.*failing: 503`, r.teamPage("/webhooks"))

	r.pushWithoutEvent("shop/api", "v1")
	r.restart()
	require.Equal(t, 4, r.teamHook().Waiting)
	repair()
	r.restart()
	requireSoon(t, func() bool { return r.teamHook().Waiting == 0 }, "the events do not arrive")
	var tags []string
	for _, d := range received() {
		tags = append(tags, registrytest.Decode[envelope](t, d.body).Events[0].Target.Tag)
	}
	require.Equal(t, []string{"v2", "v3", "v2", "v1"}, slices.Compact(tags)) // A shutdown can repeat an event.
	require.Equal(t, 1, r.teamHook().Lost)
	require.Contains(t, r.teamPage("/activity?filter=dropped"), "1 lost, because a later release")
	require.NotContains(t, r.teamPage(""), "is failing")
}

func TestLostReleaseIsAProblemUntilItIsDismissed(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver := newFlakyServer(t, respondWith(http.StatusUnprocessableEntity))
	r := configFile{more: "notifications: {endpoints: [{name: deploy, url: '" + receiver.url + "', tags: ['*']}]}"}.start(t)
	pushImage(t, r.url, "", "app", "1")
	r.status().Rehearse(t, "webhook-events-lost", func(p problem.Problem) {
		require.Contains(t, p.Cause, "the receiver answered 422")
		_, err := r.Storage().SetDismissed(t.Context(), p.ID, true)
		require.NoError(t, err)
	})
}

func TestEventsSurviveARestartOnGroups(t *testing.T) {
	longtest.Skip(t)
	server.SetFlushTimeout(t, time.Millisecond)
	receiver, received := newReceiver(t)
	repair := receiver.failWith(respondWith(http.StatusServiceUnavailable))
	r := configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1)), http: "addr: " + porttest.Address(t),
		more: "notifications: {endpoints: [{name: deploy, url: '" + receiver.url + "', tags: ['*']}]}",
	}.start(t)
	r.status().Rehearse(t, "webhook-queue-in-memory", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "XDG_STATE_HOME")
		t.Setenv("XDG_STATE_HOME", t.TempDir())
		r.restart()
	})
	pushImage(t, r.url, "", "app", "v1")
	r.restart()
	repair()
	requireSoon(t, func() bool { return len(received()) > 0 }, "the event does not arrive")
}

// pushWithoutEvent sets a tag as a local command does.
func (r *running) pushWithoutEvent(repository, tag string) {
	store, err := images.New(r.Storage().Store(), images.Options{})
	require.NoError(r.t, err)
	imagestest.PutImage(r.t, store, repository, 1, tag)
}

func TestAFailedTestOfAWebhookLooksLikeAFailure(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver := newFlakyServer(t, respondWith(http.StatusBadGateway))
	c := newCompany(t)
	c.reloadWith("teams: {prefix: teams}", fmt.Sprintf("teams: {prefix: teams, webhooks: [%q]}", receiver.url))
	hook := url.Values{"team": {"shop"}, "name": {"deploy"}}
	c.sam.submit(http.StatusOK, "/ui/teams/webhooks/add", url.Values{"team": {"shop"}, "name": {"deploy"}, "url": {receiver.url}, "actions": {"push"}, "format": {"chat"}})
	require.Contains(t, c.sam.submit(http.StatusOK, "/ui/teams/webhooks/test", hook), `class="note error" role="alert"><span>The test has failed: 502`)
}

func TestAPlanCountsAStoppedWebhookAsALoss(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	r := startWithTeamHook(t, "http://127.0.0.1:1")
	for keys, why := range map[string]string{
		"namespaces: [shop]": "policy.teams.webhooks lists no address",
		"namespaces: [shop], webhooks: ['http://127.0.0.1:2']":                       "policy.teams.webhooks no longer lists its address",
		"webhooks: ['http://127.0.0.1:1']":                                           "the team is suspended",
		"namespaces: [shop], webhooks: ['http://127.0.0.1:1', 'http://127.0.0.1:2']": "",
	} {
		proposal := fmt.Sprintf("policy: {teams: {prefix: teams, %s}, access: [{name: operators, repositories: ['**'], push: [root], admin: [root]}]}", keys)
		text := as(t, "root").PostJSON(http.StatusOK, r.url+"/ui/plan", fmt.Sprintf(`{"configuration": %q}`, proposal)).Text()
		var found []string
		for _, change := range registrytest.Decode[plan.Plan](t, text).Changes {
			if change.Kind == "webhook" && change.Loss {
				found = append(found, strings.TrimPrefix(change.Summary, `"deploy of team shop" no longer sends events, because `))
			}
		}
		require.Equal(t, why, strings.Join(found, "\n"))
	}
}

func TestOnlyAStoredPatternMayEqualTheNamespace(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver, received := newReceiver(t)
	r := startWithTeamHook(t, receiver.url)
	const setting = `{"team": "shop", "name": "new", "repositories": ["shop"], "tags": ["v*"]%s}`
	for action, body := range map[string]string{
		"webhooks/add":      fmt.Sprintf(setting, `, "url": "`+receiver.url+`"`),
		"immutable/preview": fmt.Sprintf(setting, ""),
		"immutable/add":     fmt.Sprintf(setting, ""),
		"retention/preview": fmt.Sprintf(setting, `, "newest": 1`),
		"retention/save":    fmt.Sprintf(`{"team": "shop", "rules": %q}`, `[{"name": "new", "repositories": ["shop"], "tags": ["v*"], "newest": 1}]`),
	} {
		require.Contains(t, as(t, "lea").PostJSON(http.StatusBadRequest, r.url+"/ui/teams/"+action, body).Text(), "omit repositories", action)
	}

	records, own := r.Storage().Store(), []string{"shop"}
	current, err := teams.New(records).Read(t.Context())
	require.NoError(t, err)
	id := current.Find("shop").ID()
	_, err = teamlist.Webhooks.Add(t.Context(), records, id, teamhooks.Definition{Name: "old", URL: receiver.url, Format: "chat", Actions: []string{"push"}, Repositories: own}, "lea")
	require.NoError(t, err)
	_, err = teamlist.Immutable.Add(t.Context(), records, "shop", policy.Selection{Name: "old", Repositories: own, Tags: []string{"*"}}, "lea")
	require.NoError(t, err)
	rules := fmt.Sprintf(`%s %s [{"name":"old","repositories":["shop"],"tags":["*"],"newest":1}]`, id, revocable.NewID())
	require.NoError(t, records.Append(t.Context(), db.TeamRetentionList, format.Add(rules, records.Now())))
	r.restart()
	r.pushAs("lea", "shop/shop", "1", http.StatusCreated)
	requireSoon(t, func() bool { return len(received()) == 1 }, "the stored webhook does not work")
	r.changeTeam(http.StatusOK, "lea", "retention/preview", `{"team": "shop", "name": "other", "tags": ["v*"], "newest": 1}`)

	page := r.teamPage("")
	r.statusFor("root").Rehearse(t, "team-namespace-repeated", func(p problem.Problem) {
		for _, kind := range []string{"webhook", "immutability rule", "retention rule"} {
			require.Contains(t, p.Cause, "the "+kind+" old of team shop")
			require.Contains(t, page, "The "+kind+" “old” names the namespace")
		}
		r.changeTeam(http.StatusOK, "lea", "webhooks/remove", `{"team": "shop", "name": "old"}`)
		r.changeTeam(http.StatusOK, "lea", "immutable/remove", `{"team": "shop", "name": "old"}`)
		r.changeTeam(http.StatusOK, "lea", "retention/remove", `{"team": "shop"}`)
	})
}
