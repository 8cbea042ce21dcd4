//go:build full

package calendar

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// With the recipe's configuration, neither site deletes what only the other one uses.
func TestCalendarOfTwoSitesForAYear(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		const app = "shop/app"
		source := startSite(t, accessRules+`
  retention:
    - {name: builds, repositories: [shop/app], tags: ["nightly-*"], newest: 1, pulled: 5d, untagged: 14d}`)
		local := strings.NewReplacer("https://hq.example.com", source.url, "robot:follower", "node", "/etc/elliptics-registry/follower.token", writeFile(t, password))
		follower := startSite(t, local.Replace(fromManual(t, "recipes/second-site.md")))
		publish := func(id string, tags ...string) registrytest.Manifest {
			m := source.ci.Push(app, registrytest.Image(id), tags...)
			clocktest.Advance(t, 2*time.Minute)
			follower.await(app, m.Digest.String())
			return m
		}
		usedAtFollower := publish("used at the follower", "nightly-used")
		unusedTag := publish("unused tag", "nightly-unused")
		usedAtSource := publish("used at the source", "latest")
		unusedImage := publish("unused image", "latest")

		for today := range longtest.Repetitions(45, 365) {
			if today%30 == 0 {
				publish(fmt.Sprint(today), fmt.Sprint("nightly-", today), "latest")
				follower.stop()
				follower.start()
			}
			follower.node.Pull(app, "nightly-used", usedAtFollower)
			source.node.Pull(app, usedAtSource.Digest.String(), usedAtSource)
			// The short steps are for storing the pulls, and for the tasks that follow a timer.
			clocktest.Advance(t, 2*time.Second, day, 3*time.Second)
		}
		for _, s := range []*site{source, follower} {
			s.scanner.Pull(app, "nightly-used", usedAtFollower)
			s.scanner.Pull(app, usedAtSource.Digest.String(), usedAtSource)
			for _, m := range []registrytest.Manifest{unusedTag, unusedImage} {
				require.Equal(t, http.StatusNotFound, s.scanner.Status(http.MethodHead, "/v2/"+app+"/manifests/"+m.Digest.String()))
			}
		}
	})
}
