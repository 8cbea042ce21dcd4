//go:build full

package calendar

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const year = 365 * day

const mirrorOfApp = `mirror: {registries: [{name: up.example, keep: 168h, url: %q, username: node, password: %q, private: [app]}]}`

const clockRules = accessRules + `
  retention:
    - {name: nightly, repositories: [app], tags: ["nightly-*"], newest: 3}
    - {name: overwritten, repositories: [app], untagged: 2d}
    - {name: builds, repositories: [builds], tags: ["build-*"], newest: 2}`

func TestCalendarOfWrongClocks(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) { machines{newSite(t, "", clockRules)}.liveWithWrongClocks(t) })
}

func TestCalendarOfCluster(t *testing.T) {
	longtest.SkipRepetition(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) { newCluster(t, clockRules).liveWithWrongClocks(t) })
}

func newCluster(t *testing.T, sections string) (members machines) {
	for _, storage := range clusterKeys(t) {
		members = append(members, newSite(t, storage, sections))
	}
	return members
}

// clusterKeys returns the keys of storage.elliptics for each of three members.
func clusterKeys(t *testing.T) (keys []string) {
	secret := writeFile(t, peers.NewSecret())
	names := []string{porttest.Address(t), porttest.Address(t), porttest.Address(t)}
	for _, name := range names {
		keys = append(keys, fmt.Sprintf(`cluster: ["%s"], clusterlisten: %q, secret: %q`, strings.Join(names, `", "`), name, secret))
	}
	return keys
}

// One member learns that an image is unsigned. All members know it during an outage a day later.
func TestCalendarOfMirrorInCluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		upstream := startSite(t, "")
		members := newCluster(t, fmt.Sprintf(mirrorOfApp, upstream.url, password))
		members.boot(t, 0)
		image := upstream.ci.Push("app", registrytest.Image("unsigned"), "latest")
		signature := "/v2/up.example/app/manifests/sha256-" + image.Digest.Encoded() + ".sig"
		members[0].node.Pull("up.example/app", "latest", image)
		members[0].node.Expect(http.StatusNotFound, http.MethodGet, signature, nil)
		members.wait(t, 1, day)
		upstream.stop()
		for _, s := range members {
			s.node.Expect(http.StatusNotFound, http.MethodGet, signature, nil)
			s.node.Expect(http.StatusBadGateway, http.MethodGet, "/v2/up.example/app/manifests/unknown", nil)
		}
	})
}

// The cache has no other copy, because its upstream is down.
func TestCalendarOfMirrorWithWrongClock(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		upstream := startSite(t, "")
		cache := startSite(t, fmt.Sprintf(mirrorOfApp, upstream.url, password))
		cached := upstream.ci.Push("app", registrytest.Image("cached"), "latest")
		cache.node.Pull("up.example/app", "latest", cached)
		machines{cache}.wait(t, 1, step)
		upstream.stop()

		machines{cache}.boot(t, year)
		machines{cache}.wait(t, 2, 14*time.Minute)
		clocktest.SetError(t, 0)
		require.True(t, cache.stores(cached.Blobs[0]), "the image has expired")
		machines{cache}.wait(t, 12, day)
		require.False(t, cache.stores(cached.Blobs[0]))
	})
}

// The clock resumes at the time of a shutdown two weeks ago, as it does with fake-hwclock.
func TestCalendarOfResumedClock(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		s := startSite(t, accessRules+`
  retention:
    - {name: week, repositories: [app], tags: ["*"], pushed: 7d, untagged: 7d}
    - {name: tiny, repositories: [builds], tags: ["*"], bytes: 1KiB}`)
		expect := func(status int, m registrytest.Manifest) {
			s.scanner.Expect(status, http.MethodGet, "/v2/app/manifests/"+m.Digest.String(), nil)
		}
		old := s.ci.Push("app", registrytest.Image("old"), "old")
		machines{s}.wait(t, 1, time.Minute)
		machines{s}.boot(t, 0)
		untagged := s.ci.Push("app", registrytest.Image("untagged"), "new")
		tagged := s.ci.Push("app", registrytest.Image("tagged"), "new")
		for _, build := range []string{"1", "2"} {
			s.ci.Push("builds", registrytest.Image(strings.Repeat(build, 1000)), build)
		}
		clocktest.SetError(t, 14*day)
		machines{s}.wait(t, 7, step)
		s.scanner.Expect(http.StatusOK, http.MethodGet, "/v2/builds/manifests/1", nil)
		machines{s}.wait(t, 3, day)
		expect(http.StatusNotFound, old)
		expect(http.StatusOK, untagged)
		expect(http.StatusOK, tagged)
		machines{s}.wait(t, 5, day)
		expect(http.StatusNotFound, untagged)
		expect(http.StatusNotFound, tagged)
		s.scanner.Expect(http.StatusNotFound, http.MethodGet, "/v2/builds/manifests/1", nil)
	})
}

// machines are the sites of one registry. They share a time source.
type machines []*site

func (ms machines) pick(i int) *site { return ms[i%len(ms)] }

func (ms machines) each(f func(*site)) {
	var all sync.WaitGroup
	for _, s := range ms {
		all.Go(func() { f(s) })
	}
	all.Wait()
}

// boot restarts all machines with clocks that are ahead by the given duration.
func (ms machines) boot(t *testing.T, ahead time.Duration) {
	ms.each(func(s *site) { s.stop() })
	clocktest.SetError(t, ahead)
	ms.each((*site).start)
	ms.awaitQuorum(t)
}

func (ms machines) wait(t *testing.T, steps int, length time.Duration) {
	for range steps {
		clocktest.Advance(t, 2*time.Second, length, 3*time.Second)
		ms.awaitQuorum(t)
	}
}

func (ms machines) awaitQuorum(t *testing.T) {
	for _, s := range ms {
		isWritable := func() bool { return s.server.Storage().Store().RemoveList(t.Context(), "unused") == nil }
		require.Eventually(t, isWritable, time.Minute, 20*time.Millisecond)
	}
}

func (s *site) status() problemtest.Registry {
	return problemtest.Registry{URL: s.url, User: "ci", Password: password}
}

func (ms machines) liveWithWrongClocks(t *testing.T) {
	ms.boot(t, 0)
	m := &model{newest: 3, untagged: 2 * day}
	clockErrors := map[int]time.Duration{2: year, 3: -60 * day, 4: 8 * time.Hour, 5: -50 * year}
	for today := 1; today <= 6; today++ {
		if ahead := clockErrors[today]; ahead != 0 {
			ms.surviveBoot(t, ahead)
		}
		for i := range int(day / step) {
			id := fmt.Sprintf("%d.%d", today, i)
			m.publish(ms.pick(today+i), "app", id, []string{"latest", "nightly-" + id}[i%2])
			ms.wait(t, 1, step)
			m.age()
		}
		ms.pick(today).status().AwaitHealthy(t)
		m.check(ms.pick(today), today)
	}
	ms.repairFutureBuilds(t)
	ms.outliveFutureLease(t)
}

// surviveBoot runs the machines with a wrong clock for almost half an hour, and then corrects it.
func (ms machines) surviveBoot(t *testing.T, ahead time.Duration) {
	s := ms[0]
	mistake := s.ci.Push("deleted", registrytest.Image(ahead.String()), "v1")
	s.ci.Expect(http.StatusAccepted, http.MethodDelete, "/v2/deleted/manifests/"+mistake.Digest.String(), nil)
	ms.boot(t, ahead)
	ms.wait(t, 2, 13*time.Minute)
	if ahead < 0 {
		s.ci.Expect(http.StatusServiceUnavailable, http.MethodPost, "/v2/app/blobs/uploads/", nil)
		s.requireNoAdministration()
		s.status().Rehearse(t, "clock-refuses-changes", func(problem.Problem) { clocktest.SetError(t, 0) })
	}
	clocktest.SetError(t, 0)
	rec, err := s.server.Storage().Store().Read(t.Context(), db.ManifestKey("deleted", mistake.Digest))
	require.NoError(t, err)
	require.True(t, db.Restorable(rec), "a clock that was %v ahead has erased a deleted image", ahead)
	s.status().Await(t, "clock-cleanup-paused")
}

// requireNoAdministration checks that the pages and the admin API wait for the clock.
func (s *site) requireNoAdministration() {
	for path, body := range map[string]string{
		"delete":                 `{"repository": "app", "tag": ["latest"]}`,
		"undelete":               `{"repository": "deleted", "tag": ["v1"]}`,
		"free":                   `{"repository": ["deleted"]}`,
		"untagged/delete":        `{"repository": "app"}`,
		"commands/rm":            `{"image": ["app:latest"]}`,
		"commands/repository-rm": `{"repository": "app"}`,
		"commands/undelete":      `{"image": "deleted:v1"}`,
		"commands/free":          `{"repository": "deleted"}`,
		"running/remove":         `{"environment": "production"}`,
	} {
		r := s.ci.Expect(http.StatusServiceUnavailable, http.MethodPost, "/ui/"+path, []byte(body), "Content-Type", "application/json")
		require.Contains(s.t, string(r.Content), "until the clock is corrected", path)
	}
}

func (ms machines) repairFutureBuilds(t *testing.T) {
	push := func(build int, tags ...string) registrytest.Manifest {
		layer := registrytest.Layer(strings.Repeat(fmt.Sprint(build), 100_000))
		return ms.pick(build).ci.Push("builds", registrytest.ImageFor("amd64", layer), append(tags, fmt.Sprint("build-", build))...)
	}
	requireKept := func(want ...string) {
		ms.wait(t, 2, step)
		for _, s := range ms {
			var list struct{ Tags []string }
			s.ci.GetJSON("/v2/builds/tags/list", &list)
			require.Equal(t, append(want, "latest"), list.Tags)
		}
	}
	ms.boot(t, year)
	push(1)
	misdated := push(2, "latest")
	clocktest.SetError(t, 0)
	push(3)
	push(4)
	push(5)
	requireKept("build-1", "build-2", "build-4", "build-5")
	ms[0].ci.Expect(http.StatusServiceUnavailable, http.MethodDelete, "/v2/builds/manifests/latest", nil)

	ms[0].status().Rehearse(t, "clock-future-records", func(problem.Problem) { ms.rewriteFuture(t) })
	requireKept("build-1", "build-2", "build-4", "build-5")
	for _, s := range ms {
		s.scanner.Pull("builds", "latest", misdated)
	}
	push(6)
	push(7, "latest")
	requireKept("build-6", "build-7")
}

// rewriteFuture follows the runbook: a single server is stopped, and a cluster keeps running.
func (ms machines) rewriteFuture(t *testing.T) {
	s := ms[0]
	if len(ms) == 1 {
		s.stop()
		defer s.start()
	}
	storage, err := backend.OpenForTool(t.Context(), s.server.Storage().Parameters, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, storage.Close()) }()
	report, err := fsck.RewriteFuture(t.Context(), storage, fsck.Options{})
	require.NoError(t, err)
	require.Zero(t, report.Left)
}

// outliveFutureLease boots with a correct clock, after one that was ahead for hours.
func (ms machines) outliveFutureLease(t *testing.T) {
	s := ms[0]
	ms.boot(t, day)
	ms.wait(t, 2, time.Hour)
	ms.boot(t, 0)
	s.ci.Expect(http.StatusServiceUnavailable, http.MethodPost, "/v2/other/blobs/uploads/", nil)
	ms.wait(t, 1, 30*time.Minute)
	s.ci.Push("other", registrytest.Image("accepted"), "v1")
	s.status().Rehearse(t, "clock-behind", func(problem.Problem) { clocktest.SetError(t, day) })
}
