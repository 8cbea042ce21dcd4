package web

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// clerk is a fake implementation of Tokens, with two tokens and an audit log.
type clerk struct{ revoked []string }

func (*clerk) List(context.Context, func(string) bool) ([]Token, error) {
	return []Token{{ID: "one", For: "alice"}, {ID: "two", For: "robot:ci"}}, nil
}

func (*clerk) Create(*http.Request, Token, *access.Viewer) (NewToken, error) {
	return NewToken{ID: "three", For: "alice", Secret: "secret"}, nil
}

func (c *clerk) Rotate(r *http.Request, _ string, v *access.Viewer) (NewToken, error) {
	return c.Create(r, Token{}, v)
}

func (c *clerk) Revoke(_ *http.Request, id, _ string) error {
	c.revoked = append(c.revoked, id)
	return nil
}

var lastEvent = time.Date(2026, 12, 10, 12, 0, 0, 0, time.UTC)

func (*clerk) Events(before time.Time, each func(Event) bool) error {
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
	s := newSite(t, func(o *Options) { o.Tokens = new(clerk) })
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
	c := new(clerk)
	s := newSite(t, func(o *Options) { o.Tokens = c })
	_, body := s.get("/ui/access")
	require.Contains(t, body, `<details><summary aria-label="Revoke one">Revoke</summary>`)
	status, body := s.press(body, "Yes, revoke")
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "The token was revoked.")
	require.Equal(t, []string{"one"}, c.revoked)
}

func TestAccessPageShowsTheGroupsOfASignIn(t *testing.T) {
	s := newSite(t, func(o *Options) { o.Tokens = new(clerk) })
	require.NotContains(t, s.expect(http.StatusOK, "/ui/access"), "Your sign-in")
	s.people.viewer.BySignIn = true
	require.Contains(t, s.expect(http.StatusOK, "/ui/access"), "Your sign-in brought no groups.")
	s.people.viewer.Groups = []string{"company:staff"}
	require.Contains(t, s.expect(http.StatusOK, "/ui/access"), "these groups: company:staff.")
}
