package web

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestRefusedPullsListsANewRefusalAtOnce(t *testing.T) {
	rule := policy.PullRule{Name: "production", Repositories: policy.Patterns{"**"}, Signers: []string{"release"}, Enforce: true}
	now := time.Now() // With a clock that stands still, each report is as cheap as in a small registry.
	s := newSite(t, withRules(t, signaturetest.NewSigner(t), rule), func(o *Options) { o.Now = func() time.Time { return now } })
	d := s.pushVersion("shop", "one", "1")
	var v Refusals
	s.view("/ui/refusals?wait=1", &v)
	require.Empty(t, v.Images)
	s.images.Pulled("shop", d)
	s.view("/ui/refusals?wait=1", &v)
	require.Len(t, v.Images, 1)
	require.Contains(t, s.expect(http.StatusOK, "/ui/refusals?wait=1"), `href="/ui/refusals?refresh=1"`)
	s.expect(http.StatusSeeOther, "/ui/refusals?refresh=1")
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/shop:1"), "last recorded pull or refusal")
}

// withGate enforces a rule for pushed images, and for those of the upstream docker.io.
func withGate(t *testing.T, rule policy.PullRule) func(*Options) {
	trust, err := signature.New([]signature.Source{{Name: "release", File: signaturetest.NewSigner(t).KeyFile}})
	require.NoError(t, err)
	rule.Repositories = policy.Patterns{"docker.io/**", "shop"}
	rule.Enforce = true
	return func(o *Options) {
		hub{}.configure(o)
		o.PullRules = pullrules.New(o.Images.(*images.Store), pullrules.Options{Mirrored: func(name string) bool { return isCached(hub{}, name) }})
		o.PullRules.Configure(&policy.Rules{Pull: []policy.PullRule{rule}}, trust)
	}
}

func TestPagesSayThatOnlyAPullFetchesSignatures(t *testing.T) {
	s := newSite(t, withGate(t, policy.PullRule{Name: "signed", Signers: []string{"release"}}))
	for _, repository := range []string{mirroredApp, "shop"} {
		s.images.Pulled(repository, s.put(repository, registrytest.IndexOf(s.image(repository, "", amd64, nil, nil)), "", "1").Digest)
	}
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/"+mirroredApp+":1"), "unless it is signed upstream")
	require.NotContains(t, s.expect(http.StatusOK, "/ui/image/shop:1"), "signed upstream")
	require.ElementsMatch(t, []string{"refused", "refused unless signed upstream"}, matches(`class="tag critical"[^>]*>(.*?)</span>`, s.expect(http.StatusOK, "/ui/refusals?wait=1")))
}

func TestPagesJudgeEachCachedPlatform(t *testing.T) {
	s := newSite(t, withGate(t, policy.PullRule{Name: "clean", Severity: scan.Critical}))
	for _, repository := range []string{mirroredApp, "shop"} {
		clean := s.image(repository, "", amd64, []string{"RUN"}, [][]byte{[]byte("clean")})
		vulnerable := s.image(repository, "", arm64, []string{"RUN"}, [][]byte{[]byte("vulnerable")})
		s.put(repository, registrytest.IndexOf(clean, vulnerable), "", "1")
		s.storeFindings(repository, clean.Digest)
		s.storeFindings(repository, vulnerable.Digest, lodash)
	}
	page := s.expect(http.StatusOK, "/ui/image/"+mirroredApp+":1?platform=linux/amd64")
	require.Contains(t, page, "Accepted for linux/amd64")
	require.Contains(t, page, "for a platform")
	require.NotContains(t, s.expect(http.StatusOK, "/ui/image/"+mirroredApp+":1?platform=linux/arm64"), "Accepted")
	require.Contains(t, s.expect(http.StatusOK, "/ui/repository/"+mirroredApp), ">a platform is refused<")

	require.NotRegexp(t, "Accepted|for a platform", s.expect(http.StatusOK, "/ui/image/shop:1?platform=linux/amd64"), "a pushed index is refused as a whole")
	require.Contains(t, s.expect(http.StatusOK, "/ui/repository/shop"), ">refused<")
}

func TestPageSaysThatAPlatformIsNotCached(t *testing.T) {
	s := newSite(t, hub{}.configure)
	index := registrytest.Index(registrytest.ImageFor("amd64", registrytest.Layer("elsewhere")))
	_, err := s.images.PutManifest(t.Context(), mirroredApp, images.PutManifest{Content: index.Content, Digest: index.Digest, Tags: []string{"1"}, Imported: true})
	require.NoError(t, err)
	s.requireNotice("/ui/image/"+mirroredApp+":1", "for linux/amd64 is not cached.")
}

func TestProblemsLeadToPagesThatShowThem(t *testing.T) {
	status := func(context.Context) problem.Status {
		return problem.Status{Problems: []problem.Problem{
			{Code: "mirror-upstream-failing", Severity: problem.Warning},
			{Code: "storage-full", Severity: problem.Critical, Cause: "The disk of group 1 is full.", Remedy: "Enlarge the disk."},
		}}
	}
	withStatus := func(o *Options) { o.Status, o.RecentStatus = status, status }
	s := newSite(t, withStatus, func(o *Options) { o.CachePage.Upstreams = []config.MirroredRegistry{{Name: "docker.io"}} })
	require.Contains(t, s.expect(http.StatusOK, "/ui/status"), `href="/ui/cache">Open Cache`)

	s = newSite(t, withStatus)
	require.NotContains(t, s.expect(http.StatusOK, "/ui/status"), "Open Cache", "a proxy has no such page")
	s.requireNotice("/ui/space", "The disk of group 1 is full. Enlarge the disk.")
	s.people.viewer.Admin = false
	require.NotContains(t, s.expect(http.StatusOK, "/ui/space"), "is full")
}
