package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

// Two registries on the same groups agree on a delayed tag, and show its waiting image only to
// users who may pull it.
func TestDelayedTagOnGroups(t *testing.T) {
	t.Parallel()
	upstream := run(t, configFile{elliptics: onCluster(ellipticstest.Start(t, 1))}.load(t))
	first := pushImage(t, upstream.url, "", "library/app", "1")
	file := configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1, 2, 3)),
		more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy: {access: [{name: hub, repositories: ["docker.io/**"], pull: [alice]}]}
mirror: {registries: [{name: docker.io, url: "%s", check: 0s, delay: 3d}]}
`, passwords(t, "alice", "bob"), upstream.url),
	}
	one, two := run(t, file.load(t)), run(t, file.load(t))
	requireServed := func(r *running) {
		resp, b := as(t, "alice", "GET", r.url+"/v2/docker.io/app/manifests/1", nil)
		require.Equal(t, first, resp.Header.Get("Docker-Content-Digest"), string(b))
	}
	requireServed(one)
	resp, b := request(t, "PUT", upstream.url+"/v2/library/app/manifests/1", []byte(index), "Content-Type", "application/vnd.oci.image.index.v1+json")
	require.Equal(t, http.StatusCreated, resp.StatusCode, string(b))
	requireServed(two)

	waiting := digestOf([]byte(index))
	for _, accept := range []string{"application/json", "text/html"} {
		_, b = as(t, "alice", "GET", one.url+"/ui/waiting", nil, "Accept", accept)
		require.Contains(t, string(b), waiting)
		resp, b = as(t, "bob", "GET", one.url+"/ui/waiting", nil, "Accept", accept)
		require.Equal(t, http.StatusOK, resp.StatusCode)
		require.NotContains(t, string(b), "library/app")
	}
	_, b = as(t, "alice", "GET", one.url+"/ui/repository/docker.io/library/app", nil, "Accept", "text/html")
	require.Contains(t, string(b), waiting)
	requireServed(one)
}
