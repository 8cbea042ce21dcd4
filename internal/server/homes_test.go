package server_test

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// With the manual's rules, four clients named ann each reach only their own home, if they have one.
func TestHomesInTheManual(t *testing.T) {
	t.Parallel()
	manual := filetest.Read(t, "../../docs/recipes/homes.md")
	rules := regexp.MustCompile("(?s)<!-- homes -->\n```yaml\n(.*?)```").FindStringSubmatch(manual)
	require.NotNil(t, rules)
	replacer := strings.NewReplacer("  access:\n", "  access:\n    - {name: all, repositories: ['**'], push: [root]}\n", "20GiB", "8KiB")
	issuer := oidctest.Start(t, "")
	ca, users := filetest.Temp(t, "ca.pem", issuer.PEM), passwords(t, "root")
	r := configFile{elliptics: oneGroup(t), more: fmt.Sprintf(`
auth:
  htpasswd: {realm: test, path: %s}
  oidc:
    - {name: company, issuer: '%s', audience: company, ca: %s}
    - {name: partner, issuer: '%[2]s', audience: partner, ca: %[3]s}
%s`, users, issuer.URL, ca, replacer.Replace(rules[1]))}.start(t)
	repositories := []string{"home/ann/app", "people/ann/app", "people/bob/app"}
	for _, repository := range repositories {
		pushImage(t, r.url, "root", repository, "1")
	}

	idToken := func(audience, name string) string {
		return issuer.Token(oidctest.Claims{"iss": issuer.URL, "aud": audience, "sub": name, "exp": time.Now().Add(time.Hour).Unix()})
	}
	exchanged := anonymous(t).Expect(http.StatusOK, "POST", r.url+"/login/exchange", []byte(idToken("company", "ann"))).Text()
	_, robot := r.createToken(t, tokens.Token{For: policy.User{Name: "robot:ann"}}, 0)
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
		resp := anonymous(t).With(c.login...).Expect(http.StatusOK, "GET", r.url+"/ui/search?q=app", nil, "Accept", "application/json")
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
	upload := func(want int, user, repository string) string {
		blob := []byte(strings.Repeat("x", 5000) + repository)
		return anonymous(t).Expect(want, "POST", r.url+"/v2/"+repository+"/blobs/uploads/?digest="+digestOf(blob), blob, loginWith(idToken("company", user))...).Text()
	}
	upload(http.StatusCreated, "ann", "people/ann/first")
	require.Contains(t, upload(http.StatusForbidden, "ann", "people/ann/second"), "quota")
	upload(http.StatusCreated, "bob", "people/bob/first")
}
