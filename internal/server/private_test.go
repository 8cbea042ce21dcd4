package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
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

func TestReloadPublishesNoPrivateImageOfAFormerCache(t *testing.T) {
	t.Parallel()
	address, password := withPassword(t)
	password.Store("s3cr3t")
	mirror := "mirror: {registries: [{name: r.example, url: '" + address + "', username: u, password: s3cr3t, private: [app]}]}"
	r := configFile{elliptics: oneGroup(t), http: fixedPort(t), more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy: {access: [{name: all, repositories: ["**"], pull: [alice]}, {name: open, repositories: [public], pull: [anonymous]}]}
%s`, passwords(t, "alice"), mirror)}.start(t)
	manifest := r.url + "/v2/r.example/app/manifests/v1"
	as(t, "alice").Expect(http.StatusOK, "GET", manifest, nil)
	servertest.Edit(t, r.file, mirror, "")
	r.restart()

	servertest.Edit(t, r.file, "[public]", `["r.example/**"]`)
	require.ErrorContains(t, r.Reload(), `"r.example/app", which was cached as private`)
	anonymous(t).Expect(http.StatusUnauthorized, "GET", manifest, nil)

	r.reloadWith(`["r.example/**"]`, "[r.example/app]")
	anonymous(t).Expect(http.StatusOK, "GET", manifest, nil)
}
