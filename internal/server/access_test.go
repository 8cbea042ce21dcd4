package server_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// accessRules are typical rules for a team. %s is the path of the password file.
const accessRules = `
auth: {htpasswd: {realm: test, path: %s}}
policy:
  access:
    - {name: public, repositories: ["public/**"], pull: [anonymous], push: [alice]}
    - {name: shop, repositories: ["shop/**"], pull: [bob], push: [alice], delete: [alice]}
    - {name: home, repositories: ["home/{user}/**"], push: [users], delete: [users]}
`

// passwords writes a file in which each user has the password that secrettest.Password returns.
func passwords(t testing.TB, users ...string) string {
	t.Helper()
	var text strings.Builder
	for _, user := range users {
		hash, err := bcrypt.GenerateFromPassword([]byte(secrettest.Password(user)), bcrypt.MinCost)
		require.NoError(t, err)
		fmt.Fprintf(&text, "%s:%s\n", user, hash)
	}
	return filetest.Temp(t, "htpasswd", text.String())
}

// loginsOf returns the section auth for a new file of passwords.
func loginsOf(t testing.TB, users ...string) string {
	return "auth: {htpasswd: {realm: test, path: " + passwords(t, users...) + "}}\n"
}

func basic(user string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+secrettest.Password(user)))
}

// clientAs returns a client with the password of the given user, or without credentials.
func clientAs(t testing.TB, url, user string) registrytest.Client {
	c := registrytest.New(t, url)
	if user == "" {
		return c
	}
	return c.As(user, secrettest.Password(user))
}

// as is like anonymous, but sends the password of the given user unless that is "".
func as(t testing.TB, user string) registrytest.Client {
	return clientAs(t, "", user).Via(secretChecker{t})
}

// pushImage pushes an image whose only layer contains the repository's name, and returns the
// image's digest.
func pushImage(t testing.TB, url, user, repository, tag string) string {
	t.Helper()
	image := registrytest.NewManifest(registrytest.Config("{}"), registrytest.Layer(repository))
	return clientAs(t, url, user).Push(repository, image, tag).Digest.String()
}

// catalog returns the repositories that a user's token may list, and the header Link.
func catalog(t *testing.T, url, user, query string) (names []string, link string) {
	t.Helper()
	token := tokenFor(t, url, user, "registry:catalog:*")
	resp := anonymous(t).Expect(http.StatusOK, "GET", url+"/v2/_catalog"+query, nil, "Authorization", "Bearer "+token)
	return registrytest.Decode[struct{ Repositories []string }](t, resp.Content).Repositories, resp.Header.Get("Link")
}

// Users cannot find out the names of images that they may not pull, or whether such an image
// exists.
func TestAccessHidesImages(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), audit: true, more: fmt.Sprintf(accessRules, passwords(t, "alice", "bob"))}.start(t)
	secret := pushImage(t, r.url, "alice", "shop/app", "v1")
	pushImage(t, r.url, "alice", "public/app", "v1")
	pushImage(t, r.url, "alice", "home/alice/app", "v1")
	pushImage(t, r.url, "bob", "home/bob/app", "v1")

	names, link := catalog(t, r.url, "", "?n=1")
	require.Equal(t, []string{"public/app"}, names)
	require.Empty(t, link, "a Link header would reveal hidden repositories")
	names, link = catalog(t, r.url, "bob", "?n=2")
	require.Equal(t, []string{"home/bob/app", "public/app"}, names)
	require.Contains(t, link, "last=public%2Fapp")
	names, link = catalog(t, r.url, "bob", "?n=2&last=public/app")
	require.Equal(t, []string{"shop/app"}, names)
	require.Empty(t, link)

	// Existing and nonexistent objects get the same response.
	for _, path := range []string{"%s/manifests/v1", "%s/manifests/" + secret, "%s/blobs/" + secret, "%s/tags/list", "%s/referrers/" + secret} {
		for user, want := range map[string]int{"": http.StatusUnauthorized, "bob": http.StatusForbidden} {
			there := as(t, user).Do("GET", r.url+"/v2/"+fmt.Sprintf(path, "home/alice/app"), nil)
			missing := as(t, user).Do("GET", r.url+"/v2/"+fmt.Sprintf(path, "home/alice/xxx"), nil)
			require.Equal(t, want, there.StatusCode, path)
			require.Equal(t, want, missing.StatusCode, path)
			require.Equal(t, strings.ReplaceAll(missing.Text(), "xxx", "app"), there.Text())
		}
		resp := as(t, "bob").Do("GET", r.url+"/v2/"+fmt.Sprintf(path, "shop/missing"), nil)
		if !strings.Contains(path, "referrers") {
			require.Equal(t, http.StatusNotFound, resp.StatusCode, path)
		}
	}

	// A layer can be mounted only from a repository that the user may pull from.
	layer := func(repository string) string { return digestOf([]byte(repository)) }
	for from, want := range map[string]int{
		"&from=shop/app": http.StatusCreated, "&from=home/alice/app": http.StatusAccepted, "&from=missing": http.StatusAccepted, "": http.StatusAccepted,
	} {
		repository := "shop/app"
		if strings.Contains(from, "alice") {
			repository = "home/alice/app"
		}
		as(t, "bob").Expect(want, "POST", r.url+"/v2/home/bob/mounted/blobs/uploads/?mount="+layer(repository)+from, nil)
	}
	as(t, "bob").Expect(http.StatusForbidden, "DELETE", r.url+"/v2/shop/app/manifests/v1", nil)
	as(t, "alice").Expect(http.StatusAccepted, "DELETE", r.url+"/v2/shop/app/manifests/v1", nil)

	text := filetest.Read(t, r.audit)
	for _, want := range []string{
		`"action":"push","user":"alice","client":"127.0.0.1","repository":"shop/app","tags":["v1"],"digest":"` + secret + `","rule":"shop"`,
		`"action":"delete","denied":true,"user":"bob","client":"127.0.0.1","repository":"shop/app"`,
		`"action":"delete","user":"alice","client":"127.0.0.1","repository":"shop/app","tags":["v1"],"digest":"` + secret + `","rule":"shop"`,
	} {
		require.Contains(t, text, want)
	}

	// A reload can revoke permissions, but cannot disable access control.
	before, _, _ := strings.Cut(filetest.Read(t, r.file), "policy:")
	filetest.Write(t, r.file, before)
	require.ErrorContains(t, r.Reload(), "to keep them, restore policy.access")
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/public/app/tags/list", nil)
	filetest.Write(t, r.file, before+"policy: {access: []}\n")
	require.NoError(t, r.Reload())
	anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/v2/public/app/tags/list", nil)
	as(t, "alice").Expect(http.StatusForbidden, "GET", r.url+"/v2/public/app/tags/list", nil)
}

// The web pages refuse a token that is scoped to one repository, because on the web pages the token
// would grant all permissions of its user.
func TestNarrowTokensOpenNoPages(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), more: fmt.Sprintf(accessRules, passwords(t, "alice", "bob"))}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "v1")
	narrow := []string{"Accept", "application/json", "Authorization", "Bearer " + tokenFor(t, r.url, "alice", "repository:public/app:pull")}
	anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/ui/repository/shop/app", nil, narrow...)
	anonymous(t).Expect(http.StatusUnauthorized, "POST", r.url+"/ui/delete", []byte("repository=shop/app&tag=v1"), append(narrow, "Content-Type", "application/x-www-form-urlencoded")...)
	as(t, "alice").Expect(http.StatusOK, "GET", r.url+"/ui/repository/shop/app", nil, "Accept", "application/json")

	// A script with an outdated password must get an error, not an empty list.
	anonymous(t).As("alice", "old").Expect(http.StatusUnauthorized, "GET", r.url+"/ui/", nil, "Accept", "application/json")
}

// tokenFor gets a token from the realm that /v2/ advertises.
func tokenFor(t testing.TB, registry, user, scope string) string {
	t.Helper()
	resp := anonymous(t).Expect(http.StatusUnauthorized, "GET", registry+"/v2/", nil)
	challenge := resp.Header.Get("WWW-Authenticate")
	require.True(t, strings.HasPrefix(challenge, `Bearer realm="`+registry+`/v2/token",service="`), challenge)
	b := as(t, user).Expect(http.StatusOK, "GET", registry+"/v2/token?scope="+scope, nil).Content
	return registrytest.Decode[struct{ Token string }](t, b).Token
}

// A pull-through cache enforces the rules, and fetches nothing from upstream that the client may
// not pull.
func TestAccessToMirror(t *testing.T) {
	t.Parallel()
	upstream := configFile{elliptics: oneGroup(t)}.start(t).url
	for _, name := range []string{"public/app", "shop/app"} {
		pushImage(t, upstream, "", name, "v1")
	}
	mirror := configFile{
		elliptics: oneGroup(t),
		more:      "proxy: {remoteurl: '" + upstream + "'}" + fmt.Sprintf(accessRules, passwords(t, "alice", "bob")),
	}.start(t).url
	for path, want := range map[string]map[string]int{
		"public/app": {"": 200, "bob": 200}, "shop/app": {"": 401, "bob": 200}, "home/alice/app": {"": 401, "bob": 403}, "shop/missing": {"": 401, "bob": 404},
	} {
		for user, status := range want {
			resp := as(t, user).Do("GET", mirror+"/v2/"+path+"/manifests/v1", nil)
			require.Equal(t, status, resp.StatusCode, "%s by %q: %s", path, user, resp.Content)
		}
	}
}
