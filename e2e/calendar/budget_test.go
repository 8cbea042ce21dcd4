//go:build full

package calendar

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// pushQuietRepositories gives each of several repositories one signed release, and then the tag
// that its tool adds. It returns the releases.
func pushQuietRepositories(s *site) (releases []*image) {
	chart := registrytest.NewManifest(
		registrytest.NewBlob("application/vnd.cncf.helm.config.v1+json", `{"name": "chart", "version": "1.0.0"}`),
		registrytest.NewBlob("application/vnd.cncf.helm.chart.content.v1.tar+gzip", "chart"))
	for _, r := range []struct {
		name, laterTag string
		release, later registrytest.Manifest
	}{
		{"ci/buildkit", "buildcache", registrytest.Build("1", registrytest.Image("app")), registrytest.BuildCache(registrytest.Layer("cache"))},
		{"ci/buildpacks", "cache", registrytest.Image("app"), registrytest.BuildpacksCache(registrytest.Layer("cache"))},
		{"ci/chart", "artifacthub.io", chart, registrytest.ArtifactHubMetadata()},
	} {
		release := &image{Manifest: s.ci.Push(r.name, r.release, "1.0.0"), repository: r.name, tags: []string{"1.0.0"}}
		release.sign(s)
		releases = append(releases, release)
		clocktest.Advance(s.t, 2*time.Second)
		s.ci.Push(r.name, r.later, r.laterTag)
	}
	return releases
}

// Each day, CI pushes an attested image, its signature, and a build cache to each of two
// repositories. The budget is 40% of a month's pushes, and also covers some quiet repositories.
func TestCalendarOfBudget(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		const (
			layerSize = 30_000
			daily     = 4 * layerSize
			budget    = 30 * daily * 40 / 100
		)
		s := startSite(t, accessRules+fmt.Sprintf(`  retention: [{name: builds, repositories: ["ci/**"], tags: ["*"], bytes: %d, untagged: 2d}]`, budget))
		layer := func(id string) registrytest.Blob { return registrytest.Layer(fmt.Sprintf("%*s", layerSize, id)) }
		var served []*image
		var layers []registrytest.Blob
		push := func(repository, tag string, m registrytest.Manifest) *image {
			pushed := &image{Manifest: s.ci.Push(repository, m, tag), repository: repository, used: time.Now()}
			served = append(served, pushed)
			layers = append(layers, topLayers(append(m.Children, m))[0])
			return pushed
		}
		build := func(id string) registrytest.Manifest {
			return registrytest.Build(id, registrytest.ImageFor("amd64", layer("base"), layer(id)))
		}
		builder := push("ci/a", "builder", build("builder"))
		releases := pushQuietRepositories(s)

		for today := 1; today <= 36; today++ {
			for _, repository := range []string{"ci/a", "ci/b"} {
				id := fmt.Sprint(repository, today)
				push(repository, fmt.Sprint(today), build(id)).sign(s)
				push(repository, "buildcache", registrytest.BuildCache(layer("base"), layer("cache"+id)))
				clocktest.Advance(t, 2*time.Second, step, 3*time.Second, step, 3*time.Second)
			}
			builder.pull(s.node)
			served = slices.DeleteFunc(served, func(im *image) bool {
				isDeleted := s.scanner.Status(http.MethodHead, "/v2/"+im.repository+"/manifests/"+im.Digest.String()) == http.StatusNotFound
				require.False(t, isDeleted && time.Since(im.used) < 10*day, "day %d: an image that fits was deleted", today)
				return isDeleted
			})
			require.LessOrEqual(t, (1+len(served))*layerSize, budget+2*daily, "day %d: the images", today)
			layers = slices.DeleteFunc(layers, func(b registrytest.Blob) bool { return !s.stores(b) })
			require.LessOrEqual(t, (1+len(layers))*layerSize, budget+3*daily, "day %d: the stored layers", today)
			s.requireHealthy(today)
		}
		for _, release := range releases {
			release.download(s.scanner)
		}
	})
}
