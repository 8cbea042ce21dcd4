package main

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
)

// removalTrial is a running image that a removalPath tries to remove.
type removalTrial struct {
	*clitest.RunningSite
	upstream        *clitest.Pusher
	repository, tag string
	digest          digest.Digest
}

func (r *removalTrial) byTag() string    { return r.repository + ":" + r.tag }
func (r *removalTrial) byDigest() string { return r.repository + "@" + string(r.digest) }

func (r *removalTrial) pullStatus() int {
	status, _ := r.Do("ci", "GET", "/v2/"+r.repository+"/manifests/"+r.tag, "", nil)
	return status
}

// deleteManifest sends a DELETE request, and returns the warning of the response.
func (r *removalTrial) deleteManifest(reference string) string {
	return r.As("ci").Do(http.MethodDelete, "/v2/"+r.repository+"/manifests/"+reference, nil).Header.Get("Warning")
}

// removalPath is one way in which an image leaves the registry.
type removalPath struct {
	name     string
	mirrored bool
	// remove returns what the person who removes the image is told.
	remove  func(*removalTrial) string
	warning string // a part of that text
	problem string // the code of the resulting problem, or "" if the image can still be pulled
}

// The paths that need a fake clock or a second registry have their own tests:
// TestCacheKeepsRunningImages and TestDeletionOfRunningImageIsHeld.
var removalPaths = []removalPath{
	{name: "retention", remove: func(r *removalTrial) string {
		r.Push("newer")
		return r.Run(0, "garbage-collect --now --include-expired")
	}},
	{
		name: "rm", warning: "runs in production", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.Run(0, "rm --yes "+r.byTag()) },
	},
	{
		name: "rm-from-cache", mirrored: true, warning: "runs in production",
		remove: func(r *removalTrial) string { return r.Run(0, "rm --yes "+r.byTag()) },
	},
	{
		name: "repository-rm", warning: "runs in production", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.Run(0, "repository rm --yes "+r.repository) },
	},
	{
		name: "purge", warning: "runs in production", problem: "running-image-lost",
		remove: func(r *removalTrial) string { return r.Run(0, "purge --yes "+r.byDigest()) },
	},
	{
		name: "delete-tag", warning: "is running", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.deleteManifest(r.tag) },
	},
	{
		name: "delete-manifest", warning: "is running", problem: "running-image-deleted",
		remove: func(r *removalTrial) string { return r.deleteManifest(string(r.digest)) },
	},
	{
		name: "page", warning: `"production"`, problem: "running-image-deleted",
		remove: func(r *removalTrial) string {
			return string(r.Must(http.StatusOK, "ci", "POST", "/ui/delete", "application/json", fmt.Appendf(nil, `{"repository": %q, "tag": %q, "yes": true}`, r.repository, r.tag)))
		},
	},
	{
		name: "mirror-block", mirrored: true, warning: "runs in production", problem: "running-image-unavailable",
		remove: func(r *removalTrial) string { return r.Run(0, "mirror block "+r.byDigest()) },
	},
	{
		name: "deleted-upstream", mirrored: true,
		remove: func(r *removalTrial) string {
			require.NoError(r.T, imagestest.DeleteManifest(r.T.Context(), r.upstream.Store, "library/app", r.digest, ""))
			time.Sleep(time.Second) // The next pull then asks upstream.
			require.Equal(r.T, http.StatusOK, r.pullStatus())
			status := problemtest.Registry{URL: r.Base, User: "root", Password: clitest.WorldPassword}
			require.Contains(r.T, status.Await(r.T, "mirror-image-vanished").Cause, r.byTag())
			return ""
		},
	},
}

// Every path either spares a running image, or warns whoever removes it. If the image can no longer
// be pulled, the status says so.
func TestRemovalsSpareOrReportRunningImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var source *clitest.Pusher
	s := clitest.NewRunningSite(t, clitest.Upstream(t, func(p *clitest.Pusher) { source = p }))
	s.Running(0, "root", "rm", "abandoned")
	status := problemtest.Registry{URL: s.Base, User: "root", Password: clitest.WorldPassword}
	for _, path := range removalPaths {
		t.Log(path.name)
		r := &removalTrial{RunningSite: s, upstream: source, repository: "prod/app", tag: path.name}
		if path.mirrored {
			r.repository = "docker.io/library/app"
			r.digest = source.Image("library/app", r.tag, "", r.tag, nil).Digest
		} else {
			r.digest = s.Push(r.tag)
		}
		require.Equal(t, http.StatusOK, r.pullStatus())
		s.Report(0, "k8s", "registry.test/"+r.byTag())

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
			status.Rehearse(t, "running-image-lost", func(problem.Problem) { s.Push(r.tag) })
		case "mirror-block":
			status.Rehearse(t, "running-image-unavailable", func(problem.Problem) { s.Run(0, "mirror unblock "+r.byDigest()) })
		}
		s.Running(0, "root", "rm", "production")
	}
}
