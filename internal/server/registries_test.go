package server_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

// A registry that stores its own images can also mirror other registries. Clients reach a mirrored
// registry in three ways: by a name prefix, by containerd's ns parameter, or at the root, as Docker
// expects for Docker Hub. Access rules always use the full name.
func TestMirrorRegistries(t *testing.T) {
	t.Parallel()
	upstream := configFile{elliptics: oneGroup(t)}.start(t)
	image := pushImage(t, upstream.url, "", "library/app", "1")
	r := configFile{
		elliptics: oneGroup(t),
		more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy:
  access:
    - {name: hub, repositories: ["docker.io/library/**"], pull: [anonymous]}
    - {name: team, repositories: ["team/**", "library/**"], push: [alice]}
mirror:
  registries:
    - {name: docker.io, url: "%s"}
`, passwords(t, "alice"), upstream.url),
	}.start(t)
	for _, path := range []string{
		"/v2/docker.io/library/app/manifests/1", "/v2/library/app/manifests/1?ns=docker.io", "/docker.io/v2/library/app/manifests/1", "/v2/docker.io/app/manifests/1",
	} {
		resp := anonymous(t).Expect(http.StatusOK, "GET", r.url+path, nil)
		require.Equal(t, image, resp.Header.Get("Docker-Content-Digest"), path)
	}
	resp := anonymous(t).Do("GET", r.url+"/docker.io/v2/", nil)
	require.Equal(t, http.StatusOK, resp.StatusCode, "Docker sends no password to a mirror")
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/docker.io/v2/library/app/manifests/1", nil, "Authorization", basic("a login for Docker Hub"))
	resp = anonymous(t).Do("GET", r.url+"/v2/library/app/manifests/1", nil)
	require.Equal(t, http.StatusUnauthorized, resp.StatusCode, "without a registry, it is an image of this one")
	pushImage(t, r.url, "alice", "library/app", "1")
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/docker.io/app/blobs/"+digestOf([]byte("{}")), nil)
	resp = as(t, "alice").Do("POST", r.url+"/v2/team/app/blobs/uploads/?from=docker.io/app&mount="+digestOf([]byte("{}")), nil)
	require.Equal(t, http.StatusCreated, resp.StatusCode, "the rule for docker.io/library permits the source")
	as(t, "alice").Expect(http.StatusForbidden, "PUT", r.url+"/v2/docker.io/library/app/manifests/1", []byte("{}"))
}

// containerd answers a challenge with its password for the registry that ns names.
func TestCacheAsksForNoPasswordThatItCannotUse(t *testing.T) {
	t.Parallel()
	const upstream = "http://127.0.0.1:1"
	byName := []string{"manifests/1", "tags/list", "referrers/" + digestOf(nil)}
	byDigest := []string{"manifests/" + digestOf(nil), "blobs/" + digestOf(nil)}
	auth := fmt.Sprintf("auth: {htpasswd: {realm: test, path: %s}}\n", passwords(t, "alice"))
	for _, section := range []string{
		"mirror: {challenge: false, registries: [{name: docker.io, url: '" + upstream + "'}]}",
		"proxy: {challenge: false, remoteurl: '" + upstream + "', aliases: [docker.io]}",
	} {
		r := configFile{elliptics: oneGroup(t), http: fixedPort(t), more: auth + section}.start(t)
		for _, path := range slices.Concat(byName, byDigest) {
			for _, ns := range []string{"private.example", "docker.io"} {
				resp := anonymous(t).Expect(http.StatusNotFound, "GET", r.url+"/v2/team/app/"+path+"?ns="+ns, nil)
				require.Empty(t, resp.Header.Get("WWW-Authenticate"))
				require.NotContains(t, resp.Text(), "127.0.0.1", "the upstream's name is not public")
			}
		}
		url := r.url + "/v2/team/app/manifests/1"
		anonymous(t).Expect(http.StatusUnauthorized, "GET", url, nil)
		anonymous(t).Expect(http.StatusUnauthorized, "GET", url+"?ns=docker.io", nil, "Authorization", "Basic YTpi")
		r.statusFor("alice").Rehearse(t, "mirror-login-needed", func(p problem.Problem) {
			require.Regexp(t, ": [57].$", p.Cause) // A proxy also counts the digests of other registries.
			servertest.Edit(t, r.file, "challenge: false", "challenge: true")
			r.restart()
		})
		anonymous(t).Expect(http.StatusUnauthorized, "GET", url+"?ns=docker.io", nil)
		anonymous(t).Expect(http.StatusNotFound, "GET", url+"?ns=private.example", nil)
	}
}

// containerd pulls from elsewhere without a word if a proxy refuses its ns, so the status says so.
func TestStatusNamesTheRefusedNamespace(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), http: fixedPort(t), more: "proxy: {remoteurl: 'http://127.0.0.1:1', aliases: []}"}.start(t)
	url := r.url + "/v2/library/app/manifests/1?ns="
	anonymous(t).Expect(http.StatusNotFound, "GET", url+"docker.io", nil)
	r.status().Rehearse(t, "mirror-namespace-refused", func(p problem.Problem) {
		require.Contains(t, p.Cause, `"docker.io"`)
		servertest.Edit(t, r.file, "aliases: []", "aliases: [docker.io]")
		r.restart()
		// Clients that try the cache for every registry cause no notice.
		anonymous(t).Expect(http.StatusBadGateway, "GET", url+"docker.io", nil)
		anonymous(t).Expect(http.StatusNotFound, "GET", url+"quay.io", nil)
	})
}
