package web

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

// anyPassword is a fake AccountLogins that accepts every password.
type anyPassword struct{ store *accounts.Store }

func (l anyPassword) SignIn(r *http.Request, user, _ string) (access.Identity, string, error) {
	current, err := l.store.Read(r.Context())
	return access.Identity{Credential: current.Find(user).Credential()}, "", err
}

func (anyPassword) PublicURL(*http.Request) *url.URL {
	return &url.URL{Scheme: "https", Host: "registry.example.com"}
}

// withAccounts turns accounts on, gives bob a password, and returns the code that invites carol.
func (s *site) withAccounts() (code string) {
	store := accounts.New(s.images.DB().Records())
	s.handler.opt.Accounts = AccountOptions{Store: store, Logins: anyPassword{store}, Removed: func(context.Context, string) {}}
	s.images.SetRules(&policy.Rules{Access: &policy.Access{Accounts: &policy.Accounts{Groups: []string{"developers"}}}})
	_, code, err := store.Invite(s.t.Context(), "bob", nil, false)
	require.NoError(s.t, err)
	_, err = store.Accept(s.t.Context(), code, "long s3cr3t")
	require.NoError(s.t, err)
	_, code, err = store.Invite(s.t.Context(), "carol", nil, false)
	require.NoError(s.t, err)
	return code
}

func TestWhoManagesAccounts(t *testing.T) {
	s := newSite(t)
	s.withAccounts()
	post := func(action string) int {
		return s.status(http.MethodPost, "/ui/accounts/"+action, json.RawMessage(`{"name": "bob"}`))
	}
	s.people.viewer = everything("github:acme/app")
	require.Equal(t, http.StatusForbidden, post("groups"), "a CI job has neither a token nor a sign-in")
	s.people.viewer.BySignIn = true
	require.Equal(t, http.StatusOK, post("groups"))
	s.people.viewer.WhyNoRelease = "Another registry has claimed the bucket"
	require.Equal(t, http.StatusForbidden, post("groups"))
	require.Equal(t, http.StatusOK, post("remove"))
}
