package export

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
)

func TestImportCopiesUntaggedImagesAfterAllTags(t *testing.T) {
	for _, isHarbor := range []bool{false, true} {
		withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
			app := source.push("shop/app")
			overwritten := app.image("one", nil, "latest")
			untagged := []v1.Descriptor{overwritten, app.image("signature", &overwritten), app.image("two", nil)}
			app.image("three", nil, "latest")
			source.push("shop/web").image("four", nil, "1.0")
			if isHarbor {
				harbor := &remotetest.Fake{Product: remotetest.Product{Harbor: true}, Store: source.Store, Public: true}
				source.fail("/api/v2.0/", harbor.ServeHTTP)
				source.fail(untaggedPath, http.NotFound)
			}

			tagsOnly, err := source.importer(importer.Filter{Tags: policy.Patterns{"*"}}, registry(t), importer.Options{}).Run(t.Context())
			require.NoError(t, err)
			require.Equal(t, 2, tagsOnly.Total.Manifests)

			source.takeRequests("")
			report := source.importTo(target, importer.Options{})
			require.Empty(t, report.Problems)
			require.Equal(t, 4, report.Repositories[0].Manifests)
			for _, m := range untagged {
				_, err := target.Manifest(t.Context(), "shop/app", m.Digest)
				require.NoError(t, err)
			}
			requests := source.takeRequests("/manifests/")
			first := slices.IndexFunc(requests, func(r string) bool { return strings.Contains(r, string(overwritten.Digest)) })
			require.NotContains(t, strings.Join(requests[first:], "\n"), "shop/web")
		})
	}
}

func TestImportSaysWhyItOmitsUntaggedImages(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		source.push("app").image("a layer", nil, "1.0")
		source.fail(untaggedPath, respond(http.StatusOK, "<html>"))
		report := source.importTo(target, importer.Options{})
		require.Equal(t, 1, report.Total.Tags)
		require.Contains(t, report.Problems[0].Reason, "to import only tagged images, add --tags '*'")

		source.fail("/_elliptics/", http.NotFound) // as with another product
		report = source.importTo(target, importer.Options{})
		require.Empty(t, report.Problems)
		require.Contains(t, report.Notes[0], "the source cannot list its untagged images")
	})
}
