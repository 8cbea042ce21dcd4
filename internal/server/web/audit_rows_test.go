package web

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func TestReloadIsNotBlamedOnAnAnonymousClient(t *testing.T) {
	s := newSite(t, withTokens)
	s.trail().add(access.Record{Action: "reload", Changes: []string{`pull "gate" added`}})
	s.trail().add(access.Record{Action: "pull", Denied: true, Client: "192.0.2.1", Repository: "gate"})
	for query, want := range map[string][]string{"gate+added": {"registry"}, "gate+registry": {"registry"}, "gate+anonymous": {"anonymous"}} {
		page := s.expect(http.StatusOK, "/ui/access?q="+query)
		require.Equal(t, want, matches(`<td class="person"><span class="word">(\w+)`, page), query)
	}
}

func TestChangesOfATeamAreNamed(t *testing.T) {
	s := newSite(t, withTokens)
	s.withTeams("lea")
	s.createTeam("shop", map[string]policy.Role{"lea": policy.Lead})
	s.trail().add(access.Record{Action: access.ActionTeamImmutableRemove, User: "lea", Team: "shop", Changes: []string{"releases: the tags “v*”"}})
	s.trail().add(access.Record{Action: access.ActionTeamWebhookAdd, User: "lea", Team: "shop", Changes: []string{"deploy: https://ci.example.com"}})
	s.people.viewer.Admin = true
	require.Contains(t, s.expect(http.StatusOK, "/ui/access?q=deploy"), "deploy: https://ci.example.com, team shop")

	s.signIn("lea")
	for filter, want := range map[string]string{"releases": "the immutability rule “releases”", "deploy": "the webhook “deploy”"} {
		require.Contains(t, s.expect(http.StatusOK, "/ui/team/shop/activity?filter="+filter), want)
	}
}
