package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A shared cache may store a response only if a client without a login would get the same one.
func TestOnlyPublicContentIsCacheable(t *testing.T) {
	t.Parallel()
	rules := fmt.Sprintf("auth: {htpasswd: {realm: test, path: %s}}\n"+
		"policy: {access: [{name: all, repositories: ['**'], push: [alice]}, {name: open, repositories: [public], pull: [anonymous]}]}",
		passwords(t, "alice"))
	for configured, want := range map[string][3]string{ // for a blob, a digest, and a tag
		"":                                       {"max-age=31536000", "", "no-cache"},
		"headers: {Cache-Control: [max-age=60]}": {"max-age=60", "max-age=60", "max-age=60"},
	} {
		r := configFile{http: configured, elliptics: oneGroup(t), more: rules}.start(t)
		for _, repository := range []string{"public", "private"} {
			d := pushImage(t, r.url, "alice", repository, "1")
			base := "/v2/" + repository
			paths := []string{
				base + "/blobs/" + digestOf([]byte(repository)), base + "/manifests/" + d, base + "/manifests/1",
				base + "/tags/list", base + "/referrers/" + d, "/v2/_catalog", "/v2/",
			}
			for i, path := range paths {
				resp := as(t, "alice").Expect(http.StatusOK, "GET", r.url+path, nil)
				got := resp.Header.Get("Cache-Control")
				if repository == "public" && i < len(want) {
					require.Equal(t, want[i], got, path)
				}
				if !strings.Contains(got, "private") {
					public := anonymous(t).Do("GET", r.url+path, nil).Text()
					require.Equal(t, resp.Text(), public, path)
				}
			}
		}
	}
}
