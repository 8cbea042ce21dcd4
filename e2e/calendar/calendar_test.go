//go:build full

// Package calendar runs whole servers for simulated months, while clients keep working. Only the
// servers' own background tasks clean up. In a full run, each scenario lasts at least three times
// as long as the longest period in its rules. A sample outlasts that period once.
package calendar

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	day  = 24 * time.Hour
	step = 6 * time.Hour
)

// liveThrough lets a day pass, with a build at each interval, and then checks the site.
func (m *model) liveThrough(s *site, today int, interval time.Duration, build func(id string)) {
	if today%13 == 0 {
		s.stop()
		s.start()
	}
	for i := range day / step {
		if i%(interval/step) == 0 {
			build(fmt.Sprintf("%d.%d", today, i))
		}
		// The short steps are for the tasks that wait a moment after a request or after a timer.
		clocktest.Advance(s.t, 2*time.Second, step, 3*time.Second)
		m.age()
	}
	m.check(s, today)
}

func multiPlatform(id string) registrytest.Manifest {
	var platforms []registrytest.Manifest
	for _, architecture := range []string{"amd64", "arm64"} {
		platforms = append(platforms, registrytest.ImageFor(architecture, registrytest.Layer("base"), registrytest.Layer(architecture+id)))
	}
	return registrytest.Index(platforms...)
}

// publish pushes and signs a new image.
func (m *model) publish(s *site, repository, id string, tags ...string) *image {
	im := m.push(repository, s.ci.Push(repository, multiPlatform(id), tags...), tags...)
	im.sign(s)
	return im
}

func (im *image) sign(s *site) {
	signature := registrytest.Referrer(im.Manifest, "application/vnd.dev.sigstore.bundle.v0.3+json", registrytest.Layer("signature of "+im.Digest.String()))
	im.signatures = append(im.signatures, s.ci.Push(im.repository, signature))
}

func TestCalendarOfServer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		const app = "team/app"
		fake, exports := s3test.NewServer(t), t.TempDir()
		bucket := fmt.Sprintf("bucket: {url: %q, endpoint: %q, region: us-east-1, credentials: %q, history: 1d}",
			fake.Options.URL, fake.Options.Endpoint, fake.Options.Credentials)
		s := startSite(t, bucket+accessRules+fromManual(t, "guide/05-space-and-retention.md"))
		s.bucket = fake.Client(t)
		m := &model{newest: 10, pulled: 30 * day, untagged: 30 * day}

		release := m.publish(s, app, "release", "nightly-release", "v1")
		builder := m.publish(s, app, "builder", "nightly-builder")
		monthlyJob := m.publish(s, app, "job", "nightly-job")
		deployedByDigest := m.publish(s, app, "deployed", "latest")
		m.publish(s, app, "overwritten late", "staging")

		for today := 1; today <= longtest.Repetitions(48, 90); today++ {
			if today == 40 { // The monthly job's image is due to expire during this downtime.
				s.stop()
				clocktest.Advance(t, 7*day)
				s.start()
				today += 7
				m.pausedUntil = time.Now().Add(day)
				clocktest.Advance(t, 70*time.Minute, 3*time.Second)
			}
			if today == 13 || today == 47 || today == 75 {
				monthlyJob.pull(s.node)
			}
			m.liveThrough(s, today, day, func(id string) {
				builder.pull(s.ci)
				tags := []string{"nightly-" + id, "latest"}
				if today > 20 {
					tags = append(tags, "staging")
				}
				m.publish(s, app, id, tags...).pull(s.node)
				cache := registrytest.BuildCache(registrytest.Layer("base"), registrytest.Layer("cache"+id))
				m.push(app, s.ci.Push(app, cache, "buildcache"), "buildcache")
			})
			deployedByDigest.pull(s.node)
			s.export(exports)
		}
		for _, layer := range topLayers(release.Children) {
			require.True(t, s.stores(layer))
			require.True(t, s.hasBackedUp(layer))
		}
	})
}

// Upstream soon deletes its former images, so the cache can serve only those that it has kept.
func TestCalendarOfCache(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		upstream := startSite(t, `policy: {retention: [{name: former, repositories: ["**"], untagged: 1h}]}`)
		cache := startSite(t, fmt.Sprintf("proxy: {remoteurl: %q, username: node, password: %q, private: [app]}", upstream.url, password))
		m := &model{untagged: 7 * day}
		for today := 1; today <= longtest.Repetitions(14, 30); today++ {
			m.liveThrough(cache, today, day/2, func(id string) {
				m.push("app", upstream.ci.Push("app", multiPlatform(id), "latest"), "latest").pull(cache.node)
			})
			m.images[0].pull(cache.node)
			clocktest.Advance(t, 10*time.Minute) // The cache briefly trusts a tag that it has checked.
		}
	})
}

func TestCalendarOfFollower(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		source := startSite(t, accessRules+`
  retention:
    - {name: builds, repositories: [shop/app], tags: ["nightly-*"], newest: 4}
    - {name: branches, repositories: ["shop/branch/*"], tags: ["*"], pushed: 2d}`)
		local := strings.NewReplacer("https://hq.example.com", source.url, "robot:follower", "node", "/etc/elliptics-registry/follower.token", writeFile(t, password))
		follower := startSite(t, local.Replace(fromManual(t, "recipes/second-site.md")))
		m := &model{newest: 4, lag: 7 * day}
		for today := 1; today <= longtest.Repetitions(16, 30); today++ {
			source.ci.Push(fmt.Sprint("shop/branch/", today), registrytest.Image(fmt.Sprint(today)), "a", "b", "c", "latest")
			m.liveThrough(follower, today, day/2, func(id string) { m.publish(source, "shop/app", id, "nightly-"+id, "latest") })
			m.images[len(m.images)-1].download(follower.scanner)
			for _, path := range []string{"/v2/shop/branch/%d/manifests/latest", "/v2/shop/app/manifests/nightly-%d.0"} {
				follower.scanner.Expect(http.StatusOK, http.MethodHead, fmt.Sprintf(path, today), nil)
				follower.scanner.Expect(http.StatusNotFound, http.MethodHead, fmt.Sprintf(path, max(today-3, 0)), nil)
			}
		}
	})
}
