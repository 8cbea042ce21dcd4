package calendar

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

// Each day, CI pushes an image and a build cache to each of two repositories. The budget is 40% of
// a month's pushes.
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
		push := func(repository, tag string, m registrytest.Manifest) {
			served = append(served, &image{Manifest: s.ci.Push(repository, m, tag), repository: repository, used: time.Now()})
			layers = append(layers, topLayers(append(m.Children, m))...)
		}
		build := func(id string) registrytest.Manifest {
			return registrytest.Index(registrytest.ImageFor("amd64", layer("base"), layer(id)))
		}
		push("ci/a", "builder", build("builder"))
		builder := served[0]

		for today := 1; today <= 36; today++ {
			for _, repository := range []string{"ci/a", "ci/b"} {
				id := fmt.Sprint(repository, today)
				push(repository, fmt.Sprint(today), build(id))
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
	})
}
