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
