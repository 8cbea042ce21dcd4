package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestCacheKeepsPrivateImagesFromAnonymousClients(t *testing.T) {
	t.Parallel()
	address, password := withPassword(t)
	password.Store("s3cr3t")
	login := "'" + address + "', username: u, password: s3cr3t, private: [app]"
	for repository, section := range map[string]string{
		"r.example/app": "mirror: {registries: [{name: r.example, url: " + login + "}]}",
		"app":           "proxy: {remoteurl: " + login + "}",
	} {
		r := configFile{elliptics: oneGroup(t), http: fixedPort(t), more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy: {access: [{name: cache, repositories: ["**"], pull: [anonymous, alice]}]}
%s`, passwords(t, "alice"), section)}.start(t)
		manifest := r.url + "/v2/" + repository + "/manifests/v1"
		requireListed := func(want bool, user string) {
			t.Helper()
			client := anonymous(t)
			if user != "" {
				client = as(t, user)
			}
			for _, list := range []string{"/ui/", "/v2/_catalog"} {
				text := client.Do("GET", r.url+list, nil, "Accept", "application/json").Text()
				require.Equal(t, want, strings.Contains(text, `"`+repository+`"`), "%s: %s", list, text)
			}
		}
		as(t, "alice").Expect(http.StatusOK, "GET", manifest, nil)
		requireListed(true, "alice")
		anonymous(t).Expect(http.StatusUnauthorized, "GET", manifest, nil)
		requireListed(false, "")

		// The cache still lists the repository until it restarts, so the rules must do so too.
		servertest.Edit(t, r.file, ", private: [app]", "")
		require.NoError(t, r.Reload())
		anonymous(t).Expect(http.StatusUnauthorized, "GET", manifest, nil)

		r.restart()
		anonymous(t).Expect(http.StatusNotFound, "GET", manifest, nil)
		requireListed(false, "")
		requireListed(false, "alice")
	}
}

func TestWildcardOpensNoPrivateImageOfAFormerCache(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const name = "r.example/hidden-name"
	upstream := configFile{}.start(t)
	image := registrytest.New(t, upstream.url).Push("hidden-name", registrytest.Image("layer"), "v1")
	layer := digestOf([]byte("layer"))
	mirror := "mirror: {registries: [{name: r.example, url: '" + upstream.url + "', username: u, password: s3cr3t, private: [hidden-name]}]}"
	r := configFile{more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy:
  groups: {all: [anonymous]}
  access:
    - {name: all, repositories: ["**"], push: [alice], delete: [alice], admin: [alice]}
    - {name: open, repositories: ["**"], pull: [anonymous], push: ["group:all"], delete: [anonymous]}
%s`, passwords(t, "alice"), mirror)}.start(t)
	clientAs(t, r.url, "alice").Pull(name, "v1", image)
	requireSoon(t, func() bool {
		return strings.Contains(clientAs(t, r.url, "alice").Do("GET", "/ui/image/"+name+":v1", nil, "Accept", "application/json").Text(), layer)
	}, "the image is not cached")
	r.restartWith(mirror, "")
	alice, visitor := clientAs(t, r.url, "alice"), registrytest.New(t, r.url)
	visitor.Pull("r.example/pushed", "1", visitor.Push("r.example/pushed", registrytest.Image("public"), "1"))

	reads := []string{
		"/v2/" + name + "/manifests/v1", "/v2/" + name + "/blobs/" + layer, "/v2/" + name + "/tags/list", "/ui/repository/" + name,
		"/ui/image/" + name + ":v1", "/ui/download/" + name + ":v1", "/ui/commands/history?image=" + name + ":v1",
	}
	requireClosed := func() {
		t.Helper()
		for _, path := range reads {
			require.Contains(t, []int{401, 403, 404}, visitor.Status("GET", path, "Accept", "application/json"), path)
		}
		for _, path := range []string{"/v2/_catalog", "/ui/", "/ui/search?q=hidden", "/ui/deleted", "/ui/space", "/ui/commands/ls", "/ui/commands/deleted"} {
			require.NotContains(t, visitor.Do("GET", path, nil, "Accept", "application/json").Text(), "hidden-name", path)
		}
		for _, source := range []string{"", "&from=" + name} {
			require.NotEqual(t, http.StatusCreated, visitor.Status("POST", "/v2/mine/blobs/uploads/?mount="+layer+source))
		}
		visitor.Do("POST", "/ui/copy", []byte(`{"source": "`+name+`:v1", "destination": "mine"}`), "Content-Type", "application/json")
		require.Equal(t, http.StatusNotFound, visitor.Status("GET", "/v2/mine/blobs/"+layer))
	}
	requireClosed()
	alice.Pull(name, "v1", image)

	alice.PostJSON(http.StatusOK, "/ui/commands/rm", `{"image": "`+name+`:v1"}`)
	requireClosed()
	alice.PostJSON(http.StatusOK, "/ui/commands/undelete", `{"image": "`+name+`:v1"}`)
	requireClosed()

	r.reloadWith(`open, repositories: ["**"]`, `open, repositories: ["**", "r.example/hidden-*"]`)
	requireClosed()
	proposal := `policy: {access: [{name: all, repositories: ["**"], push: [alice], admin: [alice]}, {name: open, repositories: [` + name + `], pull: [anonymous]}]}`
	require.Contains(t, alice.PostJSON(http.StatusOK, "/ui/plan", fmt.Sprintf(`{"configuration": %q}`, proposal)).Text(), name)

	r.reloadWith(`"r.example/hidden-*"`, name)
	for _, path := range reads {
		require.Equal(t, http.StatusOK, visitor.Status("GET", path), path)
	}
}
