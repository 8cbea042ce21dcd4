package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// overwrite pushes n+1 images with the tag latest, and returns the n that have lost it.
func (s *site) overwrite(repository string, n int) (old []digest.Digest) {
	m := registrytest.ManifestOf(s.blob(repository, []byte("{}"), v1.MediaTypeImageConfig))
	for i := range n + 1 {
		m.Annotations = map[string]string{"build": strconv.Itoa(i)}
		old = append(old, s.put(repository, m, "ci", "latest").Digest)
	}
	return old[:n]
}

func TestUntaggedImagesAreListedInPagesAndCleanedUpInSteps(t *testing.T) {
	longtest.Skip(t)
	if testing.Short() {
		t.Skip("package untagged tests the concurrency with fewer images")
	}
	audited := make(map[string][]digest.Digest)
	c := newAPIClient(t, func(o *Options) {
		o.Audit = func(_ *http.Request, c access.Record) { audited[c.Action] = append(audited[c.Action], c.Digest) }
	})
	old := c.overwrite("app", cleanupStep+2)
	var last UntaggedPage
	c.view("/ui/untagged/app?page=21", &last)
	require.Len(t, last.Images, 2)
	require.Equal(t, old[0], last.Images[1].Digest)
	slices.Sort(old)
	for _, route := range []string{"delete", "restore"} {
		for _, left := range []int{2, 0} {
			var result CleanupResult
			body := c.call(200, "/ui/untagged/"+route, fmt.Sprintf(`{"repository": "app", "cleanup": %q}`, last.Cleanup))
			require.NoError(t, json.Unmarshal([]byte(body), &result))
			require.Equal(t, left, result.Left)
		}
	}
	for _, action := range []string{"delete", "undelete"} {
		require.Equal(t, old, slices.Sorted(slices.Values(audited[action])))
	}
	c.call(409, "/ui/untagged/restore", `{"repository": "app"}`)
	c.call(400, "/ui/untagged/delete", `{"repository": "app", "cleanup": "yesterday"}`)
}

func TestUntaggedListObeysOwnersAndPermissions(t *testing.T) {
	c := newAPIClient(t)
	c.overwrite("app", 1)
	require.NoError(t, c.images.SetOwner(t.Context(), "app", images.Owner{Source: "main"}))
	require.Contains(t, c.call(200, "/ui/untagged/app", ""), `"may_delete": false`)
	c.people.viewer = viewerWho(func(p string) bool { return p != access.Pull })
	c.call(404, "/ui/untagged/app", "")
}

func TestVisitorsDoNotLearnWhichUntaggedImagesRun(t *testing.T) {
	c := newAPIClient(t)
	old := c.overwrite("app", 2)
	list := func(user string, actions ...string) (v UntaggedPage) {
		c.people.viewer = access.Viewer{Name: user, Users: true, May: func(action, _ string) bool { return slices.Contains(actions, action) }}
		c.view("/ui/untagged/app", &v)
		v.Cleanup = ""
		return v
	}
	before := list("", access.Pull)
	report := running.Report{Environment: "production", Images: []running.Image{{Repository: "app", Reference: string(old[0])}}}
	require.NoError(t, running.Replace(t.Context(), c.images, report))
	require.Equal(t, before, list("", access.Pull))
	require.Equal(t, 1, list("bob", access.Pull).Deletable.Images)
	require.Equal(t, 1, list("", access.Pull, access.Delete).Deletable.Images, "the preview of a cleanup is complete")
}

func TestRepositoryWithoutTagsShowsItsImages(t *testing.T) {
	c := newAPIClient(t)
	old := c.overwrite("app", 1)
	c.call(200, "/ui/delete", `{"repository": "app", "tag": "latest"}`)
	_, html := c.get("/ui/repository/app")
	require.Contains(t, html, string(old[0]))
	require.Contains(t, html, "Delete 1 untagged image")
}
