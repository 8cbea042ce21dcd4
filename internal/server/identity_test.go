package server_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// Signing out invalidates the session on all registries, even if its cookie was copied. The user's
// sessions in other browsers stay valid.
func TestSignOutEverywhere(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	settings := configFile{elliptics: onCluster(c, 1, 2, 3), more: fmt.Sprintf(accessRules, passwords(t, "alice"))}.load(t)
	a, b := run(t, settings), run(t, settings)
	form := []string{"Content-Type", "application/x-www-form-urlencoded"}
	browser := registrytest.New(t, a.url).Via(withoutRedirects)
	signIn := func() string {
		resp := browser.Do("POST", "/ui/login", []byte("name=alice&password="+secrettest.Password("alice")), form...)
		require.Len(t, resp.Cookies(), 1)
		return resp.Cookies()[0].String()
	}
	signedIn := func(cookie string) bool {
		var status [2]int
		for i, r := range []*running{a, b} {
			resp := anonymous(t).Do("GET", r.url+"/ui/access", nil, "Cookie", cookie)
			status[i] = resp.StatusCode
		}
		require.Equal(t, status[0], status[1])
		return status[0] == http.StatusOK
	}
	laptop, phone := signIn(), signIn()
	require.True(t, signedIn(laptop))
	anonymous(t).Do("POST", b.url+"/ui/logout", nil, append(form, "Cookie", laptop)...)
	require.False(t, signedIn(laptop))
	require.True(t, signedIn(phone))
	require.True(t, signedIn(signIn()))
}

// A new user with a removed user's name does not inherit the old tokens, even with the same initial
// password.
func TestNameOfARemovedUser(t *testing.T) {
	t.Parallel()
	file := passwords(t, "alice", "bob")
	r := configFile{elliptics: oneGroup(t), more: fmt.Sprintf(accessRules, file)}.start(t)
	now := time.Now()
	made := tokens.New(r.Storage().Store(), tokens.Options{Now: func() time.Time { return now.Add(-time.Hour) }})
	_, secret, err := made.Create(t.Context(), tokens.Token{For: policy.User{Name: "bob"}})
	require.NoError(t, err)
	status := func() int {
		return anonymous(t).Do("GET", r.url+"/v2/", nil, loginWith(secret)...).StatusCode
	}
	require.Equal(t, http.StatusOK, status())
	both := filetest.Read(t, file)
	alice, _, _ := strings.Cut(both, "bob:")
	for i, text := range []string{alice, both} {
		filetest.Write(t, file, text)
		written := now.Add(time.Duration(i-30) * time.Minute)
		require.NoError(t, os.Chtimes(file, written, written))
		require.Equal(t, http.StatusUnauthorized, status())
	}
	all, err := made.List(t.Context())
	require.NoError(t, err)
	require.Empty(t, all)
}
