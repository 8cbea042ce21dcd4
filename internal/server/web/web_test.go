package web

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// post submits a form as a browser does, and returns the response and its redirect target.
func (s *site) post(path string, form url.Values, header ...string) (status int, location, body string) {
	header = append([]string{"Content-Type", "application/x-www-form-urlencoded", "Sec-Fetch-Site", "same-origin"}, header...)
	w := registrytest.Record(s.handler, http.MethodPost, path, strings.NewReader(form.Encode()), header...)
	return w.Code, w.Header().Get("Location"), w.Body.String()
}

func TestPages(t *testing.T) {
	s := newOldSite(t)
	s.fill(30, 7000)
	for _, path := range []string{
		"/ui/", "/ui/?q=check", "/ui/?in=shop/&sort=size", "/ui/?page=99", "/ui/repository/shop/checkout", "/ui/repository/shop/checkout?sort=version&q=1.",
		"/ui/image/shop/checkout:latest", "/ui/image/shop/checkout:latest?platform=linux/arm64", "/ui/deleted", "/ui/space", "/ui/login",
		"/ui/delete?repository=shop/checkout&tag=latest",
	} {
		body := s.expect(http.StatusOK, path)
		require.True(t, strings.HasSuffix(strings.TrimSpace(body), "</html>"), path+"\n"+body)
		require.NotContains(t, body, "ZgotmplZ", path)
	}
	for _, path := range []string{"/ui/nothing", "/ui/repository/no/such", "/ui/repository/UPPER", "/ui/image/shop/checkout:none", "/ui/image/shop/checkout@sha256:12", "/ui/image/shop", "/ui/assets/none"} {
		s.expect(http.StatusNotFound, path)
	}
	require.Empty(t, s.log.String())
}

// A deleted image waits a day for its first review, and a day for each of three more.
func TestDeletedSpace(t *testing.T) {
	s := newSite(t)
	for _, tag := range []string{"1", "2"} {
		s.image("shop/app", "ci", v1.Platform{OS: "linux", Architecture: "amd64"}, []string{"COPY"}, [][]byte{[]byte(tag)}, tag)
	}
	_, err := imagestest.AsAdmin(s.images, "bob").RemoveImage(t.Context(), images.RemoveImage{Repository: "shop/app", Tag: "2"})
	require.NoError(t, err)
	_, body := s.get("/ui/repository/shop/app")
	require.Contains(t, body, "<b>1</b> <span>tag</span>")
	var v SpacePage
	s.view("/ui/space", &v)
	require.Greater(t, time.Until(v.Total.FreeBy), 2*24*time.Hour)
}

// delayedUsage takes ten seconds for each report.
type delayedUsage struct{ reports.Usage }

func (u delayedUsage) Shares(ctx context.Context) (*usage.Shares, error) {
	time.Sleep(10 * time.Second)
	return u.Usage.Shares(ctx)
}

func (u delayedUsage) Deleted(ctx context.Context, limit int) ([]usage.DeletedImage, error) {
	time.Sleep(10 * time.Second)
	return u.Usage.Deleted(ctx, limit)
}

// A JSON request waits until the sizes are computed, however long that takes after a large registry
// starts.
func TestFirstAnswerForPrograms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, func(o *Options) { o.Usage = delayedUsage{o.Usage} })
		for _, tag := range []string{"1", "2"} {
			s.image("shop/app", "ci", v1.Platform{OS: "linux", Architecture: "amd64"}, []string{"COPY"}, [][]byte{[]byte(tag)}, tag)
		}
		_, err := imagestest.AsAdmin(s.images, "bob").RemoveImage(t.Context(), images.RemoveImage{Repository: "shop/app", Tag: "2"})
		require.NoError(t, err)
		var v SpacePage
		s.view("/ui/space", &v)
		require.NotEmpty(t, v.Repositories)
		var d Deleted
		s.view("/ui/deleted", &d)
		require.NotEmpty(t, d.Images)
	})
}

// Names, labels, and annotations are displayed as text, never as HTML.
func TestTextStaysText(t *testing.T) {
	s := newSite(t)
	const evil = `"><script>alert(1)</script>'` + "\u202e\x1b[31m"
	config := s.blob("a", []byte(`{"config":{"Env":["X=<img src=x onerror=alert(1)>"],"Labels":{"<b>":"<i>"}},"history":[{"created_by":"<script>alert(2)</script>"}]}`), v1.MediaTypeImageConfig)
	m := registrytest.ManifestOf(config, s.blob("a", []byte("layer"), v1.MediaTypeImageLayerGzip))
	m.Annotations = map[string]string{evil: evil, "url": "javascript:alert(1)"}
	s.put("a", m, evil, "1")
	s.people.viewer.Name = evil
	for _, path := range []string{"/ui/", "/ui/?q=" + url.QueryEscape(evil), "/ui/repository/a", "/ui/image/a:1", "/ui/login?next=" + url.QueryEscape(evil), "/ui/?done=deleted&tag=" + url.QueryEscape(evil)} {
		body := s.expect(http.StatusOK, path)
		for _, tag := range []string{"<script>", "<img", "<b>:", "<i>", `href="javascript:`} {
			require.NotContains(t, body, tag, path)
		}
	}
	_, body := s.get("/ui/image/a:1")
	require.Contains(t, body, "&lt;script&gt;alert(2)&lt;/script&gt;")
}

// No page reveals a repository to a user who may not pull from it.
func TestNothingIsRevealed(t *testing.T) {
	s := newSite(t)
	layer := [][]byte{[]byte("a layer that both have")}
	s.image("public/app", "ci", amd64, []string{"RUN"}, layer, "1")
	s.image("secret/app", "ci", amd64, []string{"RUN"}, layer, "1", "2")
	_, err := imagestest.AsAdmin(s.images, "bob").RemoveImage(t.Context(), images.RemoveImage{Repository: "secret/app", Tag: "2"})
	require.NoError(t, err)
	s.people.viewer = access.Viewer{Name: "carol", May: func(_, repository string) bool { return strings.HasPrefix(repository, "public/") }}
	for _, path := range []string{"/ui/", "/ui/?q=secret", "/ui/?in=secret/", "/ui/repository/public/app", "/ui/image/public/app:1", "/ui/deleted", "/ui/space"} {
		body := s.expect(http.StatusOK, path, "Accept", "application/json")
		require.NotContains(t, body, "secret/app", path)
		require.NotContains(t, body, "bob", path)
	}
	var list Repositories
	s.view("/ui/", &list)
	require.Equal(t, 1, list.Total)
	require.Empty(t, list.Namespaces)
	hidden := make(map[string]string)
	for _, repository := range []string{"secret/app", "secret/none"} {
		for _, path := range []string{"/ui/repository/" + repository, "/ui/image/" + repository + ":1", "/ui/delete?tag=1&repository=" + repository} {
			body := s.expect(http.StatusNotFound, path, "Accept", "application/json")
			key := strings.TrimSuffix(strings.TrimSuffix(path, ":1"), repository)
			if before, ok := hidden[key]; ok {
				require.Equal(t, before, body, "the answer tells what exists")
			}
			hidden[key] = body
		}
		status, _, _ := s.post("/ui/delete", url.Values{"repository": {repository}, "tag": {"1"}})
		require.Equal(t, http.StatusNotFound, status)
		status, _, _ = s.post("/ui/undelete", url.Values{"repository": {repository}, "tag": {"2"}})
		require.Equal(t, http.StatusNotFound, status)
	}
	s.expect(http.StatusNotFound, "/ui/cluster")
}

// A deletion does not affect what was pushed after its confirmation page was shown.
func TestDeleteWhatWasShown(t *testing.T) {
	s := newSite(t)
	s.image("shop/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("old")}, "1", "latest")
	_, body := s.get("/ui/delete?repository=shop/app&tag=latest")
	_, rest, _ := strings.Cut(body, `name="tag" value="`)
	shown, _, _ := strings.Cut(rest, `"`)
	now := s.image("shop/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("new")}, "latest")
	status, _, _ := s.post("/ui/delete", url.Values{"repository": {"shop/app"}, "tag": {shown}})
	require.Equal(t, http.StatusConflict, status)
	tag, err := s.images.Tag(t.Context(), "shop/app", "latest")
	require.NoError(t, err)
	require.Equal(t, now.Digest, tag.Digest)
}

func TestDeleteAndRestore(t *testing.T) {
	s := newSite(t)
	image := s.image("shop/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1", "latest")
	s.image("shop/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("other")}, "2")

	var plan Deletion
	s.view("/ui/delete?repository=shop/app&tag=1&tag=2", &plan)
	require.Equal(t, "latest", plan.Images[0].Stays)
	require.Empty(t, plan.Images[1].Stays)
	plan = Deletion{}
	s.view("/ui/delete?repository=shop/app&tag=1&tag=latest", &plan)
	require.Empty(t, plan.Images[0].Stays, "the tag that needs it goes, too")
	var none Deleted
	s.view("/ui/deleted", &none)
	require.Empty(t, none.Images)

	status, location, body := s.post("/ui/delete", url.Values{"repository": {"shop/app"}, "tag": {"1", "latest", "gone"}})
	require.Equal(t, http.StatusSeeOther, status, body)
	_, err := s.images.Manifest(t.Context(), "shop/app", image.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	body = s.expect(http.StatusOK, location)
	require.Contains(t, body, "Deleted 2 tags.")

	var deleted Deleted
	s.view("/ui/deleted", &deleted)
	require.Len(t, deleted.Images, 1, "one image with its tags")
	require.Equal(t, image.Digest, deleted.Images[0].Digest)
	require.Equal(t, "alice", deleted.Images[0].By)

	s.restoreAll()
	for _, tag := range deleted.Images[0].Tags {
		now, err := s.images.Tag(t.Context(), "shop/app", tag)
		require.NoError(t, err)
		require.Equal(t, image.Digest, now.Digest)
	}
}

func TestReaderIsOfferedNoDeletion(t *testing.T) {
	s := newSite(t)
	s.pushTags("1")
	s.people.viewer = viewerWho(func(p string) bool { return p != access.Delete })
	_, body := s.get("/ui/repository/app")
	require.NotContains(t, body, "Delete selected")
}

func TestLogin(t *testing.T) {
	s := newSite(t, func(o *Options) { o.PublicPath = func(*http.Request) string { return "/registry" } })
	s.people.viewer = access.Viewer{May: func(string, string) bool { return false }}
	status, _, body := s.post("/ui/login", url.Values{"name": {"alice"}, "password": {"wrong"}})
	require.Equal(t, http.StatusUnauthorized, status)
	require.Contains(t, body, "the name or the password is wrong")
	require.NotContains(t, body, "value=\"wrong\"")
	for next, want := range map[string]string{
		"/registry/ui/repository/a?q=1":      "/registry/ui/repository/a?q=1",
		"https://evil.example/":              "/registry/ui/",
		"//evil.example/registry/ui/":        "/registry/ui/",
		"/registry/ui//evil.example":         "/registry/ui/",
		"/registry/ui/\\evil.example":        "/registry/ui/",
		"/registry/ui/logout":                "/registry/ui/",
		"/registry/ui/\r\nSet-Cookie: a=b":   "/registry/ui/",
		"":                                   "/registry/ui/",
		"/registry/ui/../../v2/_catalog":     "/registry/ui/",
		"/registry/ui/deleted/../../../evil": "/registry/ui/",
	} {
		status, location, _ := s.post("/ui/login", url.Values{"name": {"alice"}, "password": {"secret"}, "next": {next}})
		require.Equal(t, http.StatusSeeOther, status)
		require.Equal(t, want, location, "%q", next)
	}
}

// away is an unreachable storage.
type away struct{ Images }

func (away) Repositories(context.Context, string, int) ([]string, bool, error) {
	return nil, false, errors.New("10.0.0.1:1025: connection refused")
}

func TestStorageAway(t *testing.T) {
	s := newSite(t, func(o *Options) { o.Images = away{o.Images} })
	body := s.expect(http.StatusServiceUnavailable, "/ui/")
	require.Contains(t, body, "The storage is unavailable")
	require.NotContains(t, body, "10.0.0.1", "addresses are for the log")
	require.Contains(t, s.log.String(), "10.0.0.1")
}

func TestFirst(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	byTime := func(a, b images.TagEntry) int { return a.Set.Compare(b.Set) }
	for range 300 {
		tags := make([]images.TagEntry, random.IntN(1000))
		for i := range tags {
			tags[i].Set = time.Unix(random.Int64N(1+random.Int64N(1000)), 0)
		}
		want := slices.Clone(tags)
		slices.SortFunc(want, byTime)
		n := random.IntN(1100)
		first(tags, n, byTime)
		require.Equal(t, want[:min(n, len(want))], tags[:min(n, len(tags))])
	}
}

func TestSpaceShowsEvictedBytes(t *testing.T) {
	s := newSite(t, func(o *Options) { o.Bucket = func() bucket.Status { return bucket.Status{EvictedBytes: 2 << 20} } })
	_, body := s.get("/ui/space")
	require.Regexp(t, `2\.0.MiB.*only in the bucket.* on disk`, body)
}

func TestCluster(t *testing.T) {
	s := newSite(t, func(o *Options) {
		o.Cluster = func(context.Context) Cluster {
			return Cluster{
				Status: "degraded", Reasons: []string{"group 2 does not answer"}, Needed: 2, Replicas: []Replica{{1, "up"}, {2, "away"}, {3, "up"}},
				Nodes: []Node{{Address: "a:1", Groups: []uint32{2}, Error: "refused"}}, Collected: time.Now(), Upstream: []string{"docker.io", "quay.io"},
				Checks: []Check{{Command: "fsck", Ended: time.Now(), Left: 2}},
				Bucket: &bucket.Status{
					URL: "s3://images", State: bucket.StateFailing, Error: "<b>denied", Problems: []images.Problem{{Repository: "app", Reason: "lost"}},
					EvictedBlobs: 1, EvictedBytes: 2 << 20,
				},
				Following: []follow.Status{{Name: "hq", Report: follow.Report{Problems: 1, Public: 1, Details: []follow.Detail{{Name: "app", Message: "it has local images"}}}}},
			}
		}
	})
	body := s.expect(http.StatusOK, "/ui/cluster")
	for _, want := range []string{"2 of 3 replicas", "group 2 does not answer", "refused", "<code>docker.io</code>, <code>quay.io</code>", "Garbage was collected", "<code>fsck</code>"} {
		require.Contains(t, body, want)
	}
	require.Regexp(t, `s3://images.*>unknown<.*>unknown<`, body, "the bucket has not been listed")
	require.Regexp(t, `2\.0.MiB.* of layers are only in the bucket`, body)
	require.Regexp(t, `(?s)it has local images.*Repositories and patterns with problems.*copied with a login`, body)
	s.people.viewer.Admin = false
	body = s.expect(http.StatusForbidden, "/ui/cluster")
	require.NotContains(t, body, "a:1")
}

// restoreAll presses every restore button in the list of deleted images.
func (s *site) restoreAll() {
	s.t.Helper()
	_, body := s.get("/ui/deleted")
	forms := strings.Split(body, `<form method="post" action="/ui/undelete">`)[1:]
	require.NotEmpty(s.t, forms, body)
	field := regexp.MustCompile(`name="(\w+)" value="([^"]*)"`)
	for _, form := range forms {
		form, _, _ = strings.Cut(form, "</form>")
		values := make(url.Values)
		for _, f := range field.FindAllStringSubmatch(form, -1) {
			values.Add(f[1], f[2])
		}
		status, _, body := s.post("/ui/undelete", values)
		require.Equal(s.t, http.StatusSeeOther, status, body)
	}
}

func TestImageWithManyTagsIsRestored(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t)
	var tags []string
	for i := range maxSelected + 20 {
		tags = append(tags, fmt.Sprint(i))
	}
	image := s.build("layer", tags...)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s.images, "app", image.Digest, "ci"))
	s.view("/ui/deleted", new(any)) // A request for JSON waits for the list.
	s.restoreAll()
	for _, tag := range tags {
		s.requireTag("app", tag, image.Digest)
	}
}

// Tags that were deleted separately are restored with their image.
func TestRestoreTagsOfOneImage(t *testing.T) {
	s := newSite(t)
	image := s.image("shop/app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1", "2", "latest")
	for i, tags := range [][]string{{"1"}, {"1", "2", "latest"}} {
		status, _, body := s.post("/ui/delete", url.Values{"repository": {"shop/app"}, "tag": tags})
		require.Equal(t, http.StatusSeeOther, status, body)
		var deleted Deleted
		s.view("/ui/deleted", &deleted)
		require.Len(t, deleted.Images, 1)
		require.Equal(t, tags, deleted.Images[0].Tags)
		require.Equal(t, i, deleted.Images[0].Images)
		s.restoreAll()
		for _, tag := range []string{"1", "2", "latest"} {
			now, err := s.images.Tag(t.Context(), "shop/app", tag)
			require.NoError(t, err, tag)
			require.Equal(t, image.Digest, now.Digest)
		}
	}
}

// Restoring does not overwrite a tag that was pushed again after its deletion.
func TestRestoreLeavesNewTags(t *testing.T) {
	s := newSite(t)
	old := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("old")}, "1", "latest")
	form := url.Values{"repository": {"app"}, "tag": {"latest"}}
	status, _, _ := s.post("/ui/delete", form)
	require.Equal(t, http.StatusSeeOther, status)
	now := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("new")}, "latest")
	status, _, body := s.post("/ui/undelete", form)
	require.Equal(t, http.StatusConflict, status, body)
	tag, err := s.images.Tag(t.Context(), "app", "latest")
	require.NoError(t, err)
	require.Equal(t, now.Digest, tag.Digest)

	status, _, _ = s.post("/ui/delete", url.Values{"repository": {"app"}, "digest": {string(old.Digest)}})
	require.Equal(t, http.StatusSeeOther, status)
	status, location, body := s.post("/ui/undelete", url.Values{"repository": {"app"}, "digest": {string(old.Digest)}, "tag": {"1", "latest"}})
	require.Equal(t, http.StatusSeeOther, status, body)
	_, body = s.get(location)
	require.Contains(t, body, "Restored, except for tags that have been set again since.")
}

// If a deletion fails halfway, the page says so and can undo the first half.
func TestHalfADeletion(t *testing.T) {
	s := newSite(t)
	s.images.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "a", Repositories: policy.Patterns{"app"}, Tags: policy.Patterns{"2"}}}})
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("old")}, "1", "2", "3")
	status, location, body := s.post("/ui/delete", url.Values{"repository": {"app"}, "tag": {"1", "2", "3"}})
	require.Equal(t, http.StatusSeeOther, status, body)
	_, body = s.get(location)
	require.Contains(t, body, "Deleted 1.")
	require.Contains(t, body, "could not be deleted")
	require.Contains(t, body, "Undo")
	status, _, _ = s.post("/ui/delete", url.Values{"repository": {"app"}, "tag": {"2"}})
	require.Equal(t, http.StatusConflict, status, "nothing was deleted")
}

// unreadable is a storage whose blobs cannot be read.
type unreadable struct{ Images }

func (unreadable) Blob(context.Context, string, digest.Digest) (*images.Blob, error) {
	return nil, errors.New("damaged")
}

func TestUnreadableConfiguration(t *testing.T) {
	s := newSite(t, func(o *Options) { o.Images = unreadable{o.Images} })
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
	s.expect(http.StatusOK, "/ui/image/app:1")
	require.Contains(t, s.log.String(), "damaged")
}
