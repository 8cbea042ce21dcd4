package server_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// With the manual's rules, four clients named ann each reach only their own home, if they have one.
func TestHomesInTheManual(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../docs/recipes/homes.md")
	require.NoError(t, err)
	rules := regexp.MustCompile("(?s)<!-- homes -->\n```yaml\n(.*?)```").FindSubmatch(manual)
	require.NotNil(t, rules)
	replacer := strings.NewReplacer("  access:\n", "  access:\n    - {name: all, repositories: ['**'], push: [root]}\n", "20GiB", "8KiB")
	issuer := oidctest.Start(t, "")
	ca, users := filepath.Join(t.TempDir(), "ca.pem"), passwords(t, "root")
	require.NoError(t, os.WriteFile(ca, issuer.PEM, 0o600))
	r := run(t, configFile{elliptics: onCluster(ellipticstest.Start(t, 1)), more: fmt.Sprintf(`
auth:
  htpasswd: {realm: test, path: %s}
  oidc:
    - {name: company, issuer: '%s', audience: company, ca: %s}
    - {name: partner, issuer: '%[2]s', audience: partner, ca: %[3]s}
%s`, users, issuer.URL, ca, replacer.Replace(string(rules[1])))}.load(t))
	repositories := []string{"home/ann/app", "people/ann/app", "people/bob/app"}
	for _, repository := range repositories {
		pushImage(t, r.url, "root", repository, "1")
	}

	idToken := func(audience, name string) string {
		return issuer.Token(oidctest.Claims{"iss": issuer.URL, "aud": audience, "sub": name, "exp": time.Now().Add(time.Hour).Unix()})
	}
	exchanged := anonymous(t).Expect(http.StatusOK, "POST", r.url+"/login/exchange", []byte(idToken("company", "ann"))).Text()
	_, robot, err := tokens.New(r.Storage().Store(), tokens.Options{}).Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:ann"}})
	require.NoError(t, err)
	require.NoError(t, os.Rename(passwords(t, "root", "ann"), users)) // The local user is added later.

	for _, c := range []struct {
		name  string
		login []string
		home  string
	}{
		{"the issuer's user", loginWith(idToken("company", "ann")), "people/ann/app"},
		{"her registry token", loginWith(strings.TrimSpace(exchanged)), "people/ann/app"},
		{"the local user", []string{"Authorization", basic("ann")}, "home/ann/app"},
		{"the robot", loginWith(robot), ""},
		{"another issuer's user", loginWith(idToken("partner", "ann")), ""},
		{"a name in upper case", loginWith(idToken("company", "Ann")), ""},
		{"a name with a slash", loginWith(idToken("company", "ann/app")), ""},
	} {
		catalog := anonymous(t).Do("GET", r.url+"/v2/_catalog", nil, c.login...).Content
		resp := anonymous(t).Do("GET", r.url+"/ui/search?q=app", nil, append(slices.Clone(c.login), "Accept", "application/json")...)
		require.Equal(t, http.StatusOK, resp.StatusCode, "%s: %s", c.name, resp.Content)
		for _, repository := range repositories {
			isHome := repository == c.home
			require.Equal(t, isHome, strings.Contains(string(catalog), repository), "%s: %s", c.name, catalog)
			require.Equal(t, isHome, strings.Contains(resp.Text(), repository), "%s: %s", c.name, resp.Content)
			pull := anonymous(t).Do("GET", r.url+"/v2/"+repository+"/manifests/1", nil, c.login...)
			push := anonymous(t).Do("POST", r.url+"/v2/"+repository+"/blobs/uploads/", nil, c.login...)
			want := []int{http.StatusForbidden, http.StatusForbidden}
			if isHome {
				want = []int{http.StatusOK, http.StatusAccepted}
			}
			require.Equal(t, want, []int{pull.StatusCode, push.StatusCode}, "%s in %s", c.name, repository)
		}
	}

	// The repositories of one home share a quota.
	upload := func(user, repository string) (int, string) {
		blob := []byte(strings.Repeat("x", 5000) + repository)
		resp := anonymous(t).Do("POST", r.url+"/v2/"+repository+"/blobs/uploads/?digest="+digestOf(blob), blob, loginWith(idToken("company", user))...)
		return resp.StatusCode, resp.Text()
	}
	status, body := upload("ann", "people/ann/first")
	require.Equal(t, http.StatusCreated, status, body)
	status, body = upload("ann", "people/ann/second")
	require.Equal(t, http.StatusForbidden, status, body)
	require.Contains(t, body, "quota")
	status, body = upload("bob", "people/bob/first")
	require.Equal(t, http.StatusCreated, status, body)
}
