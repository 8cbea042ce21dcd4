package server_test

import (
	"net/http"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestOnlyDownloadsOfImagesAreCounted(t *testing.T) {
	t.Parallel()
	r := runWithScanner(t, "")
	pushImage(t, r.url, "alice", "shop/app", "1")
	manifests := r.url + "/v2/shop/app/manifests/"
	alice := as(t, "alice")
	requirePulls := func(want int) {
		t.Helper()
		var page web.RepositoryPage
		alice.GetJSON(r.url+"/ui/repository/shop/app", &page)
		require.Equal(t, want, page.Chart().Total)
	}

	alice.Expect(http.StatusOK, "HEAD", manifests+"1", nil)
	alice.Expect(http.StatusOK, "GET", manifests+"1", nil, scans.Header, "1")
	alice.Expect(http.StatusOK, "GET", manifests+"1", nil, images.FollowerHeader, "1")
	as(t, "scanner").Expect(http.StatusOK, "GET", manifests+"1", nil)
	requirePulls(0)

	content := alice.Expect(http.StatusOK, "GET", manifests+"1", nil).Content
	requirePulls(1)

	image := registrytest.NewBlob(v1.MediaTypeImageManifest, content).Descriptor
	referrer := registrytest.Decode[v1.Manifest](t, content)
	referrer.Subject = &image
	statement := referrer.Config
	statement.MediaType = "application/vnd.in-toto+json"
	for tag, document := range map[string]any{
		"index":       registrytest.IndexOf(image),
		"referrer":    referrer,
		"attestation": registrytest.ManifestOf(referrer.Config, statement),
		"sha256-" + image.Digest.Encoded() + ".sig": registrytest.ManifestOf(referrer.Config),
	} {
		alice.Expect(http.StatusCreated, "PUT", manifests+tag, registrytest.JSON("", document).Content)
		alice.Expect(http.StatusOK, "GET", manifests+tag, nil)
	}
	requirePulls(1)

	// Only the pusher's first read by digest is a part of the push.
	byDigest := manifests + image.Digest.String()
	alice.Expect(http.StatusCreated, "PUT", manifests+"2", content, "User-Agent", "Helm")
	for _, read := range []struct {
		agent string
		total int
	}{{"containerd", 2}, {"Helm", 2}, {"Helm", 3}} {
		alice.Expect(http.StatusOK, "GET", byDigest, nil, "User-Agent", read.agent)
		requirePulls(read.total)
	}
}
