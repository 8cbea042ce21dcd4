package web

import (
	"cmp"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// withTokens gives a site a store for tokens, and an audit log.
func withTokens(o *Options) {
	o.Tokens = tokens.New(o.Exceptions.Records(), tokens.Options{Rules: func() *policy.Access {
		return cmp.Or(o.Exceptions.Rules(), new(policy.Rules)).Access
	}})
	o.Events = fakeEvents
}

// token creates a token, and returns its ID.
func (s *site) token(owner string) string {
	made, _, err := s.handler.opt.Tokens.Create(s.t.Context(), tokens.Token{For: policy.User{Name: owner}})
	require.NoError(s.t, err)
	return made.ID
}

func (s *site) tokens() []tokens.Token {
	list, err := s.handler.opt.Tokens.List(s.t.Context())
	require.NoError(s.t, err)
	return list
}

var lastEvent = time.Date(2026, 12, 10, 12, 0, 0, 0, time.UTC)

func fakeEvents(before time.Time, each func(Event) bool) error {
	log := []Event{{User: "alice", Action: "push", What: "shop/app:1"}, {Action: "pull", What: "shop/app:1", Denied: true}, {User: "bob", Action: "delete", What: "shop/app:1"}}
	for range 200 {
		log = append(log, Event{User: "ci", Action: "pull", What: "shop/web:1"})
	}
	log = append(log, Event{User: "alice", Action: "undelete", What: "shop/old:1", Failed: true})
	for i, e := range log {
		e.Time = lastEvent.Add(-time.Duration(i) * time.Hour)
		if (before.IsZero() || e.Time.Before(before)) && !each(e) {
			break
		}
	}
	return nil
}

func TestSearchAuditLog(t *testing.T) {
	s := newSite(t, withTokens)
	for search, want := range map[string]int{
		"": 100, "q=alice": 2, "q=ALICE+push": 1, "q=denied": 1, "q=anonymous": 1, "q=failed+alice": 1, "q=ci": 100, "q=carol": 0, "n=1000": 204, "n=1000&q=ci": 200,
		"since=2026-12-10": 13, "since=2026-12-09&until=2026-12-09": 24, "until=2026-12-09&q=alice": 1, "since=2027-01-01": 0,
	} {
		var v Access
		s.view("/ui/access?"+search, &v)
		require.Len(t, v.Audit, want, search)
	}
	_, body := s.get("/ui/access?q=carol")
	require.Contains(t, body, "Nothing matches")
	s.expect(http.StatusBadRequest, "/ui/access?since=yesterday")
}

// Revoking a token asks for confirmation, which works without JavaScript.
func TestRevokeToken(t *testing.T) {
	s := newSite(t, withTokens)
	id := s.token("alice")
	_, body := s.get("/ui/access")
	require.Contains(t, body, "Revoke the token "+id+"?")
	status, body := s.press(body, "Revoke token")
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "The token was revoked.")
	require.Empty(t, s.tokens())
}

func TestAccessPageShowsTheGroupsOfASignIn(t *testing.T) {
	s := newSite(t, withTokens)
	require.NotContains(t, s.expect(http.StatusOK, "/ui/access"), "Your sign-in")
	s.people.viewer.BySignIn = true
	require.Contains(t, s.expect(http.StatusOK, "/ui/access"), "Your sign-in brought no groups.")
	s.people.viewer.Groups = []string{"company:staff"}
	require.Contains(t, s.expect(http.StatusOK, "/ui/access"), "these groups: company:staff.")
}
