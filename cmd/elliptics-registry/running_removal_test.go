package main

import (
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem/problemtest"
)

// removalTrial is a running image that a removalPath tries to remove.
type removalTrial struct {
	*runningSite
	upstream        *pusher
	repository, tag string
	digest          digest.Digest
}

func (r *removalTrial) byTag() string    { return r.repository + ":" + r.tag }
func (r *removalTrial) byDigest() string { return r.repository + "@" + string(r.digest) }

func (r *removalTrial) pullStatus() int {
	status, _ := r.do("ci", "GET", "/v2/"+r.repository+"/manifests/"+r.tag, "", nil)
	return status
}

// deleteManifest sends a DELETE request, and returns the warning of the response.
func (r *removalTrial) deleteManifest(reference string) string {
	request, err := http.NewRequestWithContext(r.t.Context(), http.MethodDelete, r.base+"/v2/"+r.repository+"/manifests/"+reference, nil)
	require.NoError(r.t, err)
	request.SetBasicAuth("ci", worldPassword)
	response, err := r.client.Do(request)
	require.NoError(r.t, err)
	require.NoError(r.t, response.Body.Close())
	return response.Header.Get("Warning")
}

// removalPath is one way in which an image leaves the registry.
type removalPath struct {
	name     string
	files    []string // the files that perform the removal
	mirrored bool
	// remove returns what the person who removes the image is told. It is nil if the test named
	// in name covers the path, because the path needs a fake clock or a second registry.
	remove  func(*removalTrial) string
	warning string // a part of that text
	problem string // the code of the resulting problem, or "" if the image can still be pulled
}

var removalPaths = []removalPath{
	{name: "retention", files: []string{"internal/images/gc/retention.go", "internal/images/gc/reviews.go"}, remove: func(r *removalTrial) string {
		r.push("newer")
		return r.run(0, "garbage-collect --now --include-expired")
	}},
	{name: "TestCacheKeepsRunningImages", files: []string{"internal/replication/mirrorcache/evict.go"}},
	{name: "TestDeletionOfRunningImageIsHeld", files: []string{"internal/replication/follow/change.go", "internal/replication/follow/revoked.go"}},
	{
		name: "rm", files: []string{"cmd/elliptics-registry/rm.go"}, warning: "runs in production", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.run(0, "rm "+r.byTag()) },
	},
	{
		name: "rm-from-cache", mirrored: true, warning: "runs in production",
		remove: func(r *removalTrial) string { return r.run(0, "rm "+r.byTag()) },
	},
	{
		name: "repository-rm", files: []string{"cmd/elliptics-registry/repository.go"}, warning: "runs in production", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.run(0, "repository rm "+r.repository) },
	},
	{
		name: "purge", files: []string{"internal/admin/purge/purge.go", "internal/images/gc/purge.go", "internal/images/kinds/decisions.go"}, warning: "runs in production", problem: "running-image-lost",
		remove: func(r *removalTrial) string { return r.run(0, "purge --yes "+r.byDigest()) },
	},
	{
		name: "delete-tag", files: []string{"internal/server/api/manifests.go"}, warning: "is running", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.deleteManifest(r.tag) },
	},
	{
		name: "delete-manifest", warning: "is running", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.deleteManifest(string(r.digest)) },
	},
	{
		name: "page", files: []string{"internal/server/web/actions.go"}, warning: `"production"`, problem: "running-image-deleted",
		remove: func(r *removalTrial) string {
			return string(r.must(http.StatusOK, "ci", "POST", "/ui/delete", "application/json", fmt.Appendf(nil, `{"repository": %q, "tag": %q}`, r.repository, r.tag)))
		},
	},
	{
		name: "mirror-block", files: []string{"internal/replication/mirror/blockimage.go"}, mirrored: true, warning: "runs in production", problem: "running-image-unavailable",
		remove: func(r *removalTrial) string { return r.run(0, "mirror block "+r.byDigest()) },
	},
	{
		name: "withdrawn-upstream", files: []string{"internal/replication/mirror/cache.go", "internal/replication/mirror/refusals.go"}, mirrored: true, problem: "running-image-unavailable",
		remove: func(r *removalTrial) string {
			require.NoError(r.t, r.upstream.store.DeleteManifest(r.t.Context(), "library/app", r.digest, ""))
			require.Eventually(r.t, func() bool { return r.pullStatus() == http.StatusNotFound }, time.Minute, 100*time.Millisecond)
			return ""
		},
	},
}

// Every path either spares a running image, or warns whoever removes it. If the image can no longer
// be pulled, the status says so.
func TestRemovalsSpareOrReportRunningImages(t *testing.T) {
	t.Parallel()
	var source *pusher
	s := newRunningSite(t, upstream(t, func(p *pusher) { source = p }))
	s.running(0, "root", "rm", "abandoned")
	status := problemtest.Registry{URL: s.base, User: "root", Password: worldPassword}
	for _, path := range removalPaths {
		if path.remove == nil {
			continue
		}
		t.Log(path.name)
		r := &removalTrial{runningSite: s, upstream: source, repository: "prod/app", tag: path.name}
		if path.mirrored {
			r.repository = "docker.io/library/app"
			r.digest = source.image("library/app", r.tag, "", r.tag, nil).Digest
		} else {
			r.digest = s.push(r.tag)
		}
		require.Equal(t, http.StatusOK, r.pullStatus())
		s.report(0, "k8s", "registry.test/"+r.byTag())

		require.Contains(t, path.remove(r), path.warning)
		if path.problem == "" {
			status.RequireHealthy(t)
			require.Equal(t, http.StatusOK, r.pullStatus())
		} else {
			require.Contains(t, status.Await(t, path.problem).Cause, r.byTag())
			require.NotEqual(t, http.StatusOK, r.pullStatus())
		}
		switch path.name {
		case "purge":
			status.Rehearse(t, "running-image-lost", func(problem.Problem) { s.push(r.tag) })
		case "mirror-block":
			status.Rehearse(t, "running-image-unavailable", func(problem.Problem) { s.run(0, "mirror unblock "+r.byDigest()) })
		}
		s.running(0, "root", "rm", "production")
	}
}

// removalCall matches the calls with which other packages remove a tag or a manifest.
var removalCall = regexp.MustCompile(`\.(Delete(Tag|Manifest\w*|(If)?Un\w+|Version)|Remove(Image|Repository)|Untag)\(|(collector|gc\.New\(.*\))\.(Evict|Purge)\(`)

func TestEveryRemovalPathIsListed(t *testing.T) {
	t.Parallel()
	var listed, found []string
	var tests strings.Builder
	for _, root := range []string{"cmd", "internal"} {
		require.NoError(t, fs.WalkDir(os.DirFS("../.."), root, func(name string, _ fs.DirEntry, err error) error {
			dir := filepath.ToSlash(filepath.Dir(name))
			if err != nil || !strings.HasSuffix(name, ".go") || dir == "internal/images" || strings.HasSuffix(dir, "test") {
				return err
			}
			text, err := os.ReadFile(filepath.Join("../..", name))
			if strings.HasSuffix(name, "_test.go") {
				tests.Write(text)
			} else if removalCall.Match(text) {
				found = append(found, name)
			}
			return err
		}))
	}
	for _, path := range removalPaths {
		listed = slices.Concat(listed, path.files)
		if path.remove == nil {
			require.True(t, strings.Contains(tests.String(), "func "+path.name+"("), "%s does not exist", path.name)
		}
	}
	require.ElementsMatch(t, listed, found, "add each file that removes images to removalPaths")
}
