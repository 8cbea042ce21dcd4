package web

import (
	"cmp"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// withTokens gives a site a store for tokens, and an audit log.
func withTokens(o *Options) {
	o.Tokens = tokens.New(o.Exceptions.Records(), tokens.Options{Rules: func() *policy.Access {
		return cmp.Or(o.Exceptions.Rules(), new(policy.Rules)).Access
	}})
	o.AuditSearch = sampleTrail().searcher()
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

func sampleTrail() *fakeTrail {
	log := []access.Record{
		{User: "alice", Action: "push", Repository: "shop/app", Token: "0123456789abcdef"},
		{Action: "pull", Repository: "shop/app", Denied: true, Client: "192.0.2.9"},
		{User: "bob", Action: "token revoke", For: "robot:web", Credential: "token:0123456789abcdef"},
	}
	for range 200 {
		log = append(log, access.Record{User: "ci", Action: "pull", Repository: "shop/web"})
	}
	log = append(log, access.Record{User: "alice", Action: "undelete", Repository: "shop/old", Reason: "failed"})
	for i := range log {
		log[i].Time = lastEvent.Add(-time.Duration(i) * time.Hour)
	}
	return &fakeTrail{records: log}
}

func TestSearchAuditLog(t *testing.T) {
	s := newSite(t, withTokens)
	for search, want := range map[string]int{
		"": 100, "q=alice": 2, "q=ALICE+push": 1, "q=denied": 1, "q=anonymous": 1, "q=failed+alice": 1, "q=ci": 100, "q=carol": 0, "n=1000": 204, "n=1000&q=ci": 200,
		"since=2026-12-10": 13, "since=2026-12-09&until=2026-12-09": 24, "until=2026-12-09&q=alice": 1, "since=2027-01-01": 0,
		"q=0123456789abcdef": 2, "q=token:0123456789ABCDEF": 2, "q=0123456789abcdef+push": 1, "q=abc": 0, "q=token": 1,
	} {
		var v Access
		s.view("/ui/access?"+search, &v)
		require.Len(t, v.Audit, want, search)
	}
	_, body := s.get("/ui/access?q=carol")
	require.Contains(t, body, "Nothing matches")
	s.expect(http.StatusBadRequest, "/ui/access?since=yesterday")
	s.expect(http.StatusBadRequest, "/ui/access?since=2026-12-10&until=2026-12-09")
}

func TestTokenLinksToItsEvents(t *testing.T) {
	s := newSite(t, withTokens)
	link := `href="/ui/access?q=` + s.token("alice") + `"`
	require.Contains(t, s.expect(http.StatusOK, "/ui/access"), link)
	s.people.viewer.Admin = false
	require.NotContains(t, s.expect(http.StatusOK, "/ui/access"), link, "only auditors may read the audit log")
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
	require.Contains(t, s.expect(http.StatusOK, "/ui/access"), "these groups: <code>group:company:staff</code>.")
}

func TestOnlyTokensThatCanBeRotatedCountAsExpiring(t *testing.T) {
	var v Access
	for _, owner := range []string{"ann", "robot:ci", "company:ann", "github:acme/shop"} {
		v.Tokens = append(v.Tokens, ops.Token{For: owner, ExpiresSoon: true})
	}
	require.Equal(t, 2, v.Expiring())
}
