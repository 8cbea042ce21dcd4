//go:build full

package driver_test

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/archivetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// A store that Distribution has filled through the driver of an earlier version gives the same
// responses, also after a collection, and its unfinished upload can be completed.
func TestStoreOfEarlierDriver(t *testing.T) {
	t.Parallel()
	const archive = "../testdata/stores/04080636-driver"
	want := registrytest.Decode[struct {
		Answers []struct{ Path, SHA256 string }
		Upload  struct{ Location, Rest, Digest string }
	}](t, filetest.Read(t, archive+".json"))
	require.NotEmpty(t, want.Answers)
	dir, _ := archivetest.Unpack(t, archive+".tar.gz")
	n, err := node.OpenDir(filepath.Join(dir, "node1"), []uint32{1}, node.Config{Listen: "127.0.0.1:0"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })

	logrus.SetOutput(io.Discard)
	parameters := configuration.Parameters{"nodes": n.Remote(), "groups": []int{1}, "namespace": "FIXTURE", "waittimeout": waitTimeout}
	config := &configuration.Configuration{
		Storage: configuration.Storage{"elliptics": parameters, "maintenance": {"uploadpurging": map[any]any{"enabled": false}}},
		Catalog: configuration.Catalog{MaxEntries: 1000},
		Tags:    configuration.Tags{MaxTags: 1000},
	}
	config.HTTP.Secret = "fixture" // It has signed the upload's URL.
	handler := handlers.NewApp(t.Context(), config)
	server := httptest.NewServer(handler)
	t.Cleanup(func() {
		server.Close()
		require.NoError(t, handler.Shutdown())
	})
	client := registrytest.New(t, server.URL).Via(server.Client())
	require.Eventually(t, func() bool { return client.Status(http.MethodGet, "/v2/_catalog") == http.StatusOK }, 20*time.Second, 5*time.Millisecond)
	requireAnswers := func() {
		for _, a := range want.Answers {
			resp := client.Expect(http.StatusOK, http.MethodGet, a.Path, nil, "Accept", "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json")
			require.Equal(t, a.SHA256, fmt.Sprintf("%x", sha256.Sum256(resp.Content)), a.Path)
		}
	}
	requireAnswers()

	collector, err := factory.Create(t.Context(), "elliptics", parameters)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, collector.(io.Closer).Close()) })
	registry, err := storage.NewRegistry(t.Context(), collector)
	require.NoError(t, err)
	require.NoError(t, storage.MarkAndSweep(t.Context(), collector, registry, storage.GCOpts{Quiet: true}))
	requireAnswers()

	client.Expect(http.StatusCreated, http.MethodPut, want.Upload.Location+"&digest="+want.Upload.Digest, []byte(want.Upload.Rest))
	client.Expect(http.StatusOK, http.MethodGet, "/v2/library/hello/blobs/"+want.Upload.Digest, nil)
}
