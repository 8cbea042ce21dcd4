package web

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

const mirroredApp = "docker.io/library/app"

var waitingDigest = digest.FromString("waiting")

// hub is a cache of docker.io in which one image waits for the tag 1.
type hub struct {
	mirror.Cache
	served digest.Digest
	slow   bool // the download of a released image never finishes
}

func (hub) CheckBlocked(context.Context, images.ImageRef) error { return nil }

func (hub) Mirrored(repository string) (string, error) {
	if !strings.HasPrefix(repository, "docker.io/") {
		return "", errors.New(repository + " is not mirrored")
	}
	return repository, nil
}

func (h hub) Waiting(context.Context, string) ([]delay.Image, error) {
	return []delay.Image{{Repository: mirroredApp, Tag: "1", Digest: waitingDigest, Served: h.served}}, nil
}

func (h hub) Release(ctx context.Context, image images.ImageRef) (digest.Digest, error) {
	if image.Tag != "1" {
		return "", mirror.ErrNotWaiting
	}
	if h.slow {
		<-ctx.Done()
	}
	return waitingDigest, ctx.Err()
}

func (h hub) configure(o *Options) {
	o.Mirror.Cache = h
	o.Mirror.Delayed = h
	o.Mirror.Await = func(context.Context) error { return nil }
	o.Waiting = h.Waiting
	o.CachePage = cacheOf("docker.io")
}

// submit posts a form, and returns the page to which the browser is sent.
func (s *site) submit(path string, form url.Values) string {
	s.t.Helper()
	status, location, body := s.post(path, form)
	require.Equal(s.t, http.StatusSeeOther, status, body)
	body = s.expect(http.StatusOK, location)
	return body
}

func TestMirrorButtons(t *testing.T) {
	var changes []access.Record
	s := newSite(t, hub{}.configure, func(o *Options) { o.Audit = func(_ *http.Request, c access.Record) { changes = append(changes, c) } })
	d := s.image(mirroredApp, "", amd64, nil, nil, "1").Digest
	s.image("shop/app", "ci", amd64, nil, nil, "1")
	s.run("production", mirroredApp+":1")
	image := mirroredApp + "@" + string(d)

	_, html := s.get("/ui/image/shop/app:1")
	require.Contains(t, html, `action="/ui/block">`)
	_, html = s.get("/ui/image/" + mirroredApp + ":1")
	require.Contains(t, html, `action="/ui/block"><input type="hidden" name="image" value="`+image+`">`)
	require.Contains(t, s.expect(http.StatusOK, "/ui/block?image="+image), "block it only in the cache")
	_, html = s.get("/ui/blocked?image=" + image)
	require.Contains(t, html, `name="image" value="`+image+`"`)

	html = s.submit("/ui/mirror/block", url.Values{"image": {image + " "}, "reason": {"<script>"}})
	require.Contains(t, html, "Blocked "+image+". It runs in production.")
	require.Contains(t, html, "&lt;script&gt;")
	require.NotContains(t, html, "<script>")
	_, err := s.images.Manifest(t.Context(), mirroredApp, d)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	require.Contains(t, s.submit("/ui/mirror/unblock", url.Values{"image": {image}}), "No image is blocked.")

	waiting := mirroredApp + ":1@" + string(waitingDigest)
	_, html = s.get("/ui/waiting")
	require.Contains(t, html, `<input type="hidden" name="image" value="`+waiting+`">`)
	require.Contains(t, html, `href="/ui/blocked?image=`)
	require.Contains(t, s.submit("/ui/mirror/release", url.Values{"image": {waiting}}), "now serves "+string(waitingDigest))
	require.Equal(t, []access.Record{
		{Action: "mirror block", User: "alice", Repository: mirroredApp, Digest: d},
		{Action: "mirror unblock", User: "alice", Repository: mirroredApp, Digest: d},
		{Action: "mirror release", User: "alice", Repository: mirroredApp, Tags: []string{"1"}, Digest: waitingDigest},
	}, changes)

	served := digest.FromString("served")
	s = newSite(t, hub{served: served}.configure)
	block := func(reference string) string {
		return s.submit("/ui/mirror/block", url.Values{"image": {mirroredApp + reference}, "yes": {"true"}})
	}
	warning := mirroredApp + ":1 will now serve " + string(waitingDigest) + " without a delay"
	require.Contains(t, newAPIClient(t, hub{served: served}.configure).call(400, "/ui/mirror/block", `{"image": "`+mirroredApp+"@"+string(served)+`"}`), warning)
	html = block(":2")
	require.NotContains(t, html, warning)
	require.Contains(t, html, "nothing was cached under the name "+mirroredApp+":2")
	require.Contains(t, block("@"+string(served)), warning)
	_, html = s.get("/ui/waiting")
	require.Contains(t, html, warning)
	require.NotContains(t, block("@"+string(waitingDigest)), warning)
}

func TestOnlyAdministratorsChangeMirrorAndEnvironments(t *testing.T) {
	denials := 0
	s := newSite(t, hub{}.configure, func(o *Options) {
		o.Audit = func(_ *http.Request, c access.Record) {
			require.True(t, c.Denied)
			denials++
		}
	})
	s.image(mirroredApp, "", amd64, nil, nil, "1")
	s.run("production", mirroredApp+":1")
	require.NoError(t, s.images.Block(t.Context(), denylist.Entry{Image: mirroredApp + ":2"}))
	user := everything("bob")
	user.Admin = false
	readOnly := everything("alice")
	readOnly.WhyNoRelease = "This registry is read-only"
	image, environment := url.Values{"image": {mirroredApp + ":1"}}, url.Values{"environment": {"production"}}
	for path, form := range map[string]url.Values{
		"/ui/mirror/block": image, "/ui/mirror/unblock": image, "/ui/mirror/release": image,
		"/ui/running/confirm": environment, "/ui/running/remove": environment,
	} {
		requireRefused := func(viewer access.Viewer, want int, message string, header ...string) {
			s.people.viewer = viewer
			status, _, body := s.post(path, form, header...)
			require.Equal(t, want, status, path)
			require.Contains(t, body, message, path)
		}
		requireRefused(everything("alice"), http.StatusForbidden, "another site", "Sec-Fetch-Site", "cross-site")
		requireRefused(access.Viewer{Users: true, May: user.May}, http.StatusUnauthorized, "Sign in to continue.")
		requireRefused(user, http.StatusForbidden, "requires the admin permission")
		requireRefused(readOnly, http.StatusForbidden, "read-only")
	}
	require.Equal(t, 10, denials)
	for _, s.people.viewer = range []access.Viewer{user, readOnly} {
		for _, path := range []string{"/ui/blocked", "/ui/waiting", "/ui/image/" + mirroredApp + ":1", "/ui/running?environment=production"} {
			_, html := s.get(path)
			require.NotRegexp(t, `action="/ui/(mirror|running|block)|blocked\?image`, html, path)
		}
	}
}

func TestMirrorListsShowOnlyWhatTheViewerMaySee(t *testing.T) {
	s := newSite(t, hub{}.configure)
	for _, image := range []string{mirroredApp + ":2", mirroredApp + "@" + string(waitingDigest), "docker.io/public/app:1"} {
		require.NoError(t, s.images.Block(t.Context(), denylist.Entry{Image: image, By: "root"}))
	}
	s.people.viewer = access.Viewer{Name: "bob", May: func(action, repository string) bool {
		return action == access.Pull && repository == "docker.io/public/app"
	}}
	var blocks mirroradmin.BlockList
	s.view("/ui/blocked", &blocks)
	require.Len(t, blocks.Blocked, 1)
	require.Equal(t, "docker.io/public/app:1", blocks.Blocked[0].Image)
	require.Empty(t, blocks.Blocked[0].By)
	var waiting WaitingImages
	s.view("/ui/waiting", &waiting)
	require.Empty(t, waiting.Images)
	require.Empty(t, waiting.Notices)

	s.people.viewer.Admin = true
	s.view("/ui/blocked", &blocks)
	require.Len(t, blocks.Blocked, 3)
	s.view("/ui/waiting", &waiting)
	require.Empty(t, waiting.Images)
	require.Equal(t, display.Notices{"The list omits 1 waiting image that you may not pull."}, waiting.Notices)
}

func TestMirrorRefusesBadRequests(t *testing.T) {
	c := newAPIClient(t, hub{}.configure)
	for _, action := range []string{"block", "unblock", "release"} {
		for _, image := range []string{"docker.io/App:1", "https://docker.io/app:1", "docker.io/app:1@sha256:0", "docker.io/app:a b", strings.Repeat("a", 5000)} {
			c.call(400, "/ui/mirror/"+action, `{"image": "`+image+`"}`)
		}
		c.call(400, "/ui/mirror/"+action, "&", asForm...)
	}
	for _, reason := range []string{strings.Repeat("x", images.MaxReason+1), strings.Repeat("<", images.MaxReason), "%ff"} {
		c.call(400, "/ui/mirror/block", "image=docker.io/app&reason="+reason, asForm...)
	}
	c.call(400, "/ui/mirror/block", `{"image": "shop/app"}`)
	c.call(400, "/ui/mirror/release", `{"image": "docker.io/app"}`)
	c.call(409, "/ui/mirror/release", `{"image": "docker.io/app:2"}`)
	c.call(409, "/ui/mirror/unblock", `{"image": "docker.io/app"}`)
	require.JSONEq(t, `{"blocked": []}`, c.call(200, "/ui/blocked", ""))

	c = newAPIClient(t)
	require.Contains(t, c.call(400, "/ui/mirror/block", `{"image": "docker.io/app"}`), "not a mirror")
	require.Contains(t, c.call(400, "/ui/mirror/release", `{"image": "docker.io/app:1"}`), "no tag is delayed")
}

func TestUnfinishedBlockSaysThatItApplies(t *testing.T) {
	c := newAPIClient(t, hub{}.configure, func(o *Options) { o.Mirror.Await = func(context.Context) error { return context.DeadlineExceeded } })
	require.Contains(t, c.call(503, "/ui/mirror/block", `{"image": "docker.io/app"}`), "docker.io/app is blocked, but is not removed yet")
}

func TestReleaseOutlastsItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var opt Options
		hub{slow: true}.configure(&opt)
		opt.Mirror.Audit = func(_ images.ImageRef, err error) { require.NoError(t, err) }
		ctx, cancel := context.WithTimeout(t.Context(), releaseTimeout)
		defer cancel()
		done, err := opt.Mirror.Release(ctx, images.ImageRef{Repository: mirroredApp, Tag: "1"})
		require.NoError(t, err)
		require.Contains(t, done.String(), "as soon as it is downloaded")
	})
}

func TestPagesAroundBlockedImages(t *testing.T) {
	s := newSite(t, hub{}.configure)
	s.image("shop/app", "ci", amd64, nil, nil, "1")
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/shop/app:1"), "docker pull")
	s.submit("/ui/block/add", url.Values{"image": {"shop/app:1"}, "reason": {"a worm"}})
	html := s.expect(http.StatusOK, "/ui/image/shop/app:1")
	require.NotContains(t, html, "docker pull")
	require.NotContains(t, html, "Download")
	require.Contains(t, s.expect(http.StatusOK, "/ui/blocked"), `href="/ui/used/shop/app:1"`)

	d := s.image(mirroredApp, "", amd64, nil, nil, "1").Digest
	s.submit("/ui/mirror/block", url.Values{"image": {mirroredApp + "@" + string(d)}})
	require.Contains(t, s.expect(http.StatusNotFound, "/ui/repository/"+mirroredApp), "The cache has no images of this repository")
}
