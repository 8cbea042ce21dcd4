package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Two registries on the same groups agree on a delayed tag, and show its waiting image only to
// users who may pull it. A block through one of them applies in the other.
func TestDelayedTagOnGroups(t *testing.T) {
	t.Parallel()
	upstream := configFile{elliptics: oneGroup(t)}.start(t)
	first := pushImage(t, upstream.url, "", "library/app", "1")
	file := configFile{
		elliptics: onCluster(ellipticstest.Start(t, 1, 2, 3)),
		more: fmt.Sprintf(`
auth: {htpasswd: {realm: test, path: %s}}
policy: {access: [{name: hub, repositories: ["docker.io/**"], pull: [alice]}, {name: operators, admin: [alice]}]}
mirror: {registries: [{name: docker.io, url: "%s", check: 0s, delay: 3d}]}
`, passwords(t, "alice", "bob"), upstream.url),
	}
	one, two := file.start(t), file.start(t)
	requireServed := func(r *running) {
		resp := as(t, "alice").Do("GET", r.url+"/v2/docker.io/app/manifests/1", nil)
		require.Equal(t, first, resp.Header.Get("Docker-Content-Digest"), resp.Text())
	}
	requireServed(one)
	anonymous(t).Expect(http.StatusCreated, "PUT", upstream.url+"/v2/library/app/manifests/1", []byte(index), "Content-Type", "application/vnd.oci.image.index.v1+json")
	requireServed(two)

	waiting := digestOf([]byte(index))
	requireSoon(t, func() bool {
		b := as(t, "alice").Do("GET", one.url+"/ui/waiting", nil, "Accept", "application/json").Text()
		return strings.Contains(b, waiting)
	}, "no image waits")
	for _, accept := range []string{"application/json", "text/html"} {
		b := as(t, "alice").Do("GET", one.url+"/ui/waiting", nil, "Accept", accept).Text()
		require.Contains(t, b, waiting)
		b = as(t, "bob").Expect(http.StatusOK, "GET", one.url+"/ui/waiting", nil, "Accept", accept).Text()
		require.NotContains(t, b, "library/app")
	}
	b := as(t, "alice").Do("GET", one.url+"/ui/repository/docker.io/library/app", nil, "Accept", "text/html").Text()
	require.Contains(t, b, waiting)
	requireServed(one)

	block := fmt.Appendf(nil, `{"image": "docker.io/app@%s"}`, waiting)
	as(t, "alice").Expect(http.StatusOK, "POST", one.url+"/ui/mirror/block", block, "Content-Type", "application/json")
	require.Eventually(t, func() bool {
		resp := as(t, "alice").Do("GET", two.url+"/v2/docker.io/app/manifests/"+waiting, nil)
		return resp.StatusCode == http.StatusForbidden
	}, time.Minute, 100*time.Millisecond)
	requireServed(two)
}

// delayedUpstream is an upstream registry whose repository library/app is mirrored with a delay.
type delayedUpstream struct {
	*running
	pushes int
}

func newDelayedUpstream(t *testing.T) *delayedUpstream {
	return &delayedUpstream{running: configFile{}.start(t)}
}

// config returns the mirror section of a registry that mirrors u.
func (u *delayedUpstream) config(delay string) string {
	return fmt.Sprintf(`mirror: {registries: [{name: docker.io, url: "%s", check: 0s, delay: %s}]}`, u.url, delay)
}

// push points a tag to a new manifest, and returns its digest.
func (u *delayedUpstream) push(tag string) string {
	u.pushes++
	index := registrytest.EmptyIndex(fmt.Sprint(u.pushes))
	return clientAs(u.t, u.url, "").Push("library/app", index, tag).Digest.String()
}

// pull returns the digest that a mirror serves for a tag.
func (u *delayedUpstream) pull(r *running, tag string) string {
	u.t.Helper()
	b := anonymous(u.t).Expect(http.StatusOK, "GET", r.url+"/v2/docker.io/library/app/manifests/"+tag, nil).Content
	return digestOf(b)
}

// waiting returns a mirror's list of waiting images in JSON.
func (u *delayedUpstream) waiting(r *running) string {
	return anonymous(u.t).Expect(http.StatusOK, "GET", r.url+"/ui/waiting", nil, "Accept", "application/json").Text()
}

// release does what "mirror release" does.
func (u *delayedUpstream) release(r *running, tag string) {
	store := servertest.Images(u.t, r.Storage())
	registries, err := mirror.NewRegistries(store, []mirror.Registry{{Options: mirror.Options{Name: "docker.io", URL: u.url, Delay: 72 * time.Hour}}})
	require.NoError(u.t, err)
	defer registries.Close()
	_, err = registries.Release(u.t.Context(), images.ImageRef{Repository: "docker.io/library/app", Tag: tag})
	require.NoError(u.t, err)
}

func TestVanishedPlatformIsAProblem(t *testing.T) {
	t.Parallel()
	u := newDelayedUpstream(t)
	r := configFile{more: u.config("3d")}.start(t)
	const indexType = "application/vnd.oci.image.index.v1+json"
	child := u.push("child")
	content := anonymous(t).Do("GET", u.url+"/v2/library/app/manifests/"+child, nil).Content
	old := imagestest.Index(t, registrytest.NewBlob(indexType, content).Descriptor)
	anonymous(t).Expect(http.StatusCreated, "PUT", u.url+"/v2/library/app/manifests/1", old, "Content-Type", indexType)
	require.Equal(t, digestOf(old), u.pull(r, "1"))

	current := u.push("1")
	upstream := servertest.Images(t, u.Storage())
	for _, d := range []string{digestOf(old), child} {
		require.NoError(t, imagestest.DeleteManifest(t.Context(), upstream, "library/app", digest.Digest(d), ""))
	}
	require.Equal(t, digestOf(old), u.pull(r, "1"))
	requireSoon(t, func() bool { return strings.Contains(u.waiting(r), current) }, "no image waits")
	anonymous(t).Expect(http.StatusForbidden, "GET", r.url+"/v2/docker.io/library/app/manifests/"+child, nil)
	r.status().Rehearse(t, "mirror-delay-image-missing", func(p problem.Problem) {
		require.Contains(t, p.Remedy, `"mirror release docker.io/library/app:1"`)
		u.release(r, "1")
	})
	require.Equal(t, current, u.pull(r, "1"))
}

// The members of a cluster agree on a delayed tag, whichever member sees its move or releases it.
func TestDelayedTagOnACluster(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	u := newDelayedUpstream(t)
	machines := configFile{more: u.config("3d")}.startCluster(t, 2).machines
	first := u.push("1")
	require.Equal(t, first, u.pull(machines[0], "1"))
	for i, m := range machines {
		served, next := u.pull(m, "1"), u.push("1")
		other := machines[1-i]
		require.Equal(t, served, u.pull(other, "1"))
		requireSoon(t, func() bool { return strings.Contains(u.waiting(m), next) }, "no image waits")
		require.Equal(t, served, u.pull(m, "1"))

		u.release(m, "1")
		require.Equal(t, next, u.pull(other, "1"))
		require.NotContains(t, u.waiting(other), next)
	}
}

// A read-only registry keeps the delay, and serves an image that is due, but stores nothing.
func TestDelayedTagInReadOnlyMode(t *testing.T) {
	t.Parallel()
	u, storage := newDelayedUpstream(t), "embedded: "+t.TempDir()
	var r *running
	restart := func(delay string, readOnly bool) {
		if r != nil {
			r.stop()
		}
		settings := configFile{elliptics: storage, more: u.config(delay)}.load(t)
		settings.Config.Storage.Maintenance.ReadOnly.Enabled = readOnly
		r = run(t, settings)
	}
	restart("3d", false)
	first := u.push("1")
	require.Equal(t, first, u.pull(r, "1"))
	second := u.push("1")
	require.Equal(t, first, u.pull(r, "1"))
	before := u.waiting(r)
	require.Contains(t, before, second)

	restart("3d", true)
	u.push("1")
	require.Equal(t, first, u.pull(r, "1"))
	fresh := u.push("new")
	require.Equal(t, fresh, u.pull(r, "new"))

	restart("1s", true)
	requireSoon(t, func() bool { return u.pull(r, "1") == second }, "the image that is due is not served")

	restart("3d", true)
	require.Equal(t, before, u.waiting(r))
	require.Equal(t, first, u.pull(r, "1"))
}

// The lists of running images and of delayed tags can be repaired although no replica is intact.
func TestDamagedListsAreProblems(t *testing.T) {
	t.Parallel()
	u := newDelayedUpstream(t)
	r := configFile{more: u.config("3d")}.start(t)
	records := r.Storage().Store()
	repair := func(p problem.Problem) {
		require.Contains(t, p.Remedy, "repair --accept-loss")
		for _, dryRun := range []bool{true, false} {
			report, err := fsck.Fsck(t.Context(), r.Storage(), fsck.Options{DryRun: dryRun})
			require.NoError(t, err)
			require.EqualValues(t, 1, report.Problems["damaged list"])
			require.Equal(t, 1, report.Left)
		}
		_, err := fsck.Repair(t.Context(), r.Storage(), fsck.Options{Consent: check.DiscardUnreadable})
		require.NoError(t, err)
	}

	require.NoError(t, records.Append(t.Context(), db.RunningList, format.Add(" production", records.Now())))
	servertest.DamageList(t, records, db.RunningList)
	require.NoError(t, records.Append(t.Context(), db.RunningList, format.Add("app 1 production", records.Now())))
	r.status().Rehearse(t, "running-list-damaged", repair)
	list, err := records.List(t.Context(), db.RunningList)
	require.NoError(t, err)
	require.Equal(t, 2, list.Len())

	first := u.push("1")
	require.Equal(t, first, u.pull(r, "1"))
	servertest.DamageList(t, records, db.DelayedList)
	second := u.push("1")
	require.Equal(t, first, u.pull(r, "1"))
	fresh := u.push("new")
	resp := anonymous(t).Expect(http.StatusServiceUnavailable, "GET", r.url+"/v2/docker.io/library/app/manifests/new", nil)
	require.NotEmpty(t, resp.Header.Get("Retry-After"))
	require.Contains(t, resp.Text(), "the list of delayed tags is damaged")
	r.status().Rehearse(t, "mirror-delay-damaged", repair)
	require.Equal(t, fresh, u.pull(r, "new"))
	require.Equal(t, first, u.pull(r, "1"))
	require.Contains(t, u.waiting(r), second)
}
