package web

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamimmutable"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
)

// withTeamHooks must follow the setting of Options.Teams.
func (s *site) withTeamHooks() {
	notifier := webhook.New(new(config.Config), webhook.Options{Tasks: s.images.Tasks(), Log: slog.New(slog.DiscardHandler)})
	s.t.Cleanup(notifier.Close)
	s.handler.opt.TeamHooks = teamhooks.New(s.handler.opt.Teams, s.images.Rules, notifier)
}

// withTeamSettings gives the team shop an immutability rule and a webhook, which are both named
// "old". It returns the URL of the receiver.
func (s *site) withTeamSettings() string {
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.t.Cleanup(receiver.Close)
	rules := *s.images.Rules()
	rules.TeamImmutable = true
	rules.TeamWebhooks = policy.Origins{receiver.URL}
	s.images.SetRules(&rules)
	current, err := teams.New(s.images.Records()).Read(s.t.Context())
	require.NoError(s.t, err)
	shop := current.Find("shop")
	_, err = teamimmutable.Add(s.t.Context(), s.images, shop.Team, policy.Selection{Name: "old", Tags: []string{"old-*"}}, "lea")
	require.NoError(s.t, err)
	_, err = s.handler.opt.TeamHooks.Add(s.t.Context(), shop, teamhooks.Definition{Name: "old", URL: receiver.URL, Format: "cloudevents", Actions: []string{"push"}}, "lea")
	require.NoError(s.t, err)
	return receiver.URL
}

func TestOnlyJSONGetsTheDefaultActionOfAWebhook(t *testing.T) {
	s := newFormSite(t)
	receiver := s.images.Rules().TeamWebhooks[0]
	status, _, body := s.post("/ui/teams/webhooks/add", url.Values{"team": {"shop"}, "name": {"deploy"}, "url": {receiver}})
	require.Equal(t, http.StatusBadRequest, status, body)
	require.Equal(t, http.StatusCreated, s.status(http.MethodPost, "/ui/teams/webhooks/add", map[string]string{"team": "shop", "name": "deploy", "url": receiver}))
	current, err := s.handler.opt.Teams.Read(t.Context())
	require.NoError(t, err)
	hooks, err := s.handler.opt.TeamHooks.Read(t.Context(), current.Find("shop"))
	require.NoError(t, err)
	require.Equal(t, []string{"push"}, hooks[len(hooks)-1].Actions)
}

func TestRepeatedImmutabilityRuleIsRecordedOnce(t *testing.T) {
	s := newFormSite(t)
	for range 2 {
		s.script("teams/immutable/add", "team=shop&name=a&tags=*")
	}
	require.Equal(t, 1, s.changes)
}
