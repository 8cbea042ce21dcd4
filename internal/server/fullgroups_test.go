package server_test

import (
	"cmp"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A full dnet_ioserv has no reserve, so it can refuse any write, even that of a deletion. Two of
// three servers become full at each step of a change in turn. The change is then refused, although
// it has reached the third server. Reads must keep working, and a repeated deletion must
// finish the first.
func TestRefusedChangesLeaveImagesReadable(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	r := configFile{elliptics: onCluster(c, 1, 2, 3)}.start(t)
	const unlimited = 1 << 30
	var writesLeft [2]atomic.Int64
	allowWrites := func(n int64) {
		writesLeft[0].Store(n)
		writesLeft[1].Store(n)
	}
	for i := range writesLeft {
		c.FailIf(i, -1, node.Fault{Status: wire.ErrNoSpace}, func(h wire.Header) bool {
			return h.Command == wire.CmdWrite && writesLeft[i].Add(-1) < 0
		})
	}
	// succeeds reports whether a change succeeds if only some writes fit.
	succeeds := func(repository, method, reference string, writes int64) bool {
		allowWrites(unlimited)
		digest := pushImage(t, r.url, "", repository, "v1")
		url := r.url + "/v2/" + repository + "/"
		manifest := anonymous(t).Do("GET", url+"manifests/v1", nil, "Accept", manifestType).Content
		if manifest = append(manifest, ' '); method == "DELETE" {
			manifest = nil
		}
		allowWrites(writes)
		resp := anonymous(t).Do(method, url+"manifests/"+cmp.Or(reference, digest), manifest, "Content-Type", manifestType)
		if resp.StatusCode < http.StatusBadRequest {
			return true
		}
		require.Equal(t, http.StatusServiceUnavailable, resp.StatusCode, "%s: %s", repository, resp.Content)
		allowWrites(0)
		for _, path := range []string{"manifests/v1", "manifests/v2", "manifests/" + digest, "blobs/" + digestOf([]byte(repository)), "tags/list", "referrers/" + digest} {
			resp := anonymous(t).Do("GET", url+path, nil, "Accept", manifestType)
			require.Less(t, resp.StatusCode, http.StatusInternalServerError, "%s/%s: %s", repository, path, resp.Content)
		}
		if method == "DELETE" { // The manual advises repeating the deletion.
			allowWrites(unlimited)
			anonymous(t).Do("GET", url+"manifests/v1", nil, "Accept", manifestType)
			resp := anonymous(t).Do(method, url+"manifests/"+cmp.Or(reference, digest), nil)
			require.Contains(t, []int{http.StatusAccepted, http.StatusNotFound}, resp.StatusCode, "%s: %s", repository, resp.Content)
			b := anonymous(t).Do("GET", url+"tags/list", nil).Text()
			require.NotContains(t, b, `"v1"`, repository)
		}
		return false
	}
	// The name of a record decides which groups are read first, so try several repositories.
	rounds := 3
	if testing.Short() {
		rounds = 1
	}
	for name, change := range map[string]struct{ method, reference string }{
		"delete-tag": {"DELETE", "v1"}, "delete-manifest": {"DELETE", ""}, "move-tag": {"PUT", "v1"}, "add-tag": {"PUT", "v2"},
	} {
		for round := range rounds {
			for writes := int64(0); !succeeds(fmt.Sprintf("%s/%d-%d", name, round, writes), change.method, change.reference, writes); writes++ {
				require.Less(t, writes, int64(100), "%s never succeeds", name)
			}
		}
	}
}

// The storage has no shared secret yet, as after an import.
func TestFirstLoginOnFullGroups(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	for i := range 3 {
		c.FailIf(i, -1, node.Fault{Status: wire.ErrNoSpace}, func(h wire.Header) bool { return h.Command == wire.CmdWrite })
	}
	rules := fmt.Sprintf("auth: {htpasswd: {realm: test, path: %s}}\npolicy: {access: [{name: all, repositories: ['**'], pull: [alice]}]}", passwords(t, "alice"))
	r := configFile{elliptics: onCluster(c, 1, 2, 3), more: rules}.start(t)
	token := tokenFor(t, r.url, "alice", "repository:app:pull")
	anonymous(t).Expect(http.StatusNotFound, "GET", r.url+"/v2/app/manifests/1", nil, "Authorization", "Bearer "+token)
}
