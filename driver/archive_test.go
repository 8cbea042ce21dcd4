//go:build full

package driver_test

import (
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/archivetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

type archivedAnswer struct{ Path, SHA256 string }

// archive is a store that Distribution has filled through the driver of an earlier version.
type archive struct {
	Answers   []archivedAnswer
	Upload    struct{ Location, Rest, Digest string }
	Condemned digest.Digest

	remotes []string // one node for each group, from group 1 on
}

// openArchive starts the nodes of an archive.
func openArchive(t *testing.T, commit string, groups uint32) *archive {
	name := "../testdata/stores/" + commit + "-driver"
	a := registrytest.Decode[*archive](t, filetest.Read(t, name+".json"))
	require.NotEmpty(t, a.Answers)
	dir, _ := archivetest.Unpack(t, name+".tar.gz")
	for group := uint32(1); group <= groups; group++ {
		n, err := node.OpenDir(filepath.Join(dir, fmt.Sprint("node", group)), []uint32{group}, node.Config{Listen: "127.0.0.1:0"})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, n.Close()) })
		a.remotes = append(a.remotes, n.Remote())
	}
	return a
}

func (a *archive) parameters(groups ...int) configuration.Parameters {
	var remotes []string
	for _, group := range groups {
		remotes = append(remotes, a.remotes[group-1])
	}
	return configuration.Parameters{"nodes": strings.Join(remotes, " "), "groups": groups, "namespace": "FIXTURE", "waittimeout": waitTimeout}
}

// serve runs Distribution on the given groups.
func (a *archive) serve(t *testing.T, groups ...int) registrytest.Client {
	logrus.SetOutput(io.Discard)
	settings := &configuration.Configuration{
		Storage: configuration.Storage{"elliptics": a.parameters(groups...), "maintenance": {"uploadpurging": map[any]any{"enabled": false}}},
		Catalog: configuration.Catalog{MaxEntries: 1000},
		Tags:    configuration.Tags{MaxTags: 1000},
	}
	settings.HTTP.Secret = "fixture" // It has signed the upload's URL.
	handler := handlers.NewApp(t.Context(), settings)
	server := httptest.NewServer(handler)
	t.Cleanup(func() {
		server.Close()
		require.NoError(t, handler.Shutdown())
	})
	client := registrytest.New(t, server.URL).Via(server.Client())
	require.Eventually(t, func() bool { return client.Status(http.MethodGet, "/v2/_catalog") == http.StatusOK }, 20*time.Second, 5*time.Millisecond)
	return client
}

func (a *archive) requireAnswers(t *testing.T, client registrytest.Client) {
	t.Helper()
	for _, want := range a.Answers {
		resp := client.Expect(http.StatusOK, http.MethodGet, want.Path, nil, "Accept", "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json")
		require.Equal(t, want.SHA256, fmt.Sprintf("%x", sha256.Sum256(resp.Content)), want.Path)
	}
}

// A store of an earlier driver gives the same responses, also after a collection, and its
// unfinished upload can be completed. A push can still use a blob whose deletion had begun.
func TestStoreOfEarlierDriver(t *testing.T) {
	t.Parallel()
	for commit, groups := range map[string][]int{"04080636": {1}, "1764a646": {1, 2, 3}} {
		t.Run(commit, func(t *testing.T) {
			a := openArchive(t, commit, uint32(len(groups)))
			client := a.serve(t, groups...)
			a.requireAnswers(t, client)
			if a.Condemned != "" {
				upload := client.Expect(http.StatusAccepted, http.MethodPost, "/v2/library/hello/blobs/uploads/", nil).Header.Get("Location")
				_, target, _ := strings.Cut(upload, "/v2/")
				client.Expect(http.StatusCreated, http.MethodPut, "/v2/"+target+"&digest="+a.Condemned.String(), []byte("condemned"))
				manifest := fmt.Sprintf(`{"schemaVersion": 2, "config": {"mediaType": %q, "digest": %q, "size": 9}, "layers": []}`, v1.MediaTypeImageConfig, a.Condemned)
				client.Expect(http.StatusCreated, http.MethodPut, "/v2/library/hello/manifests/1.0", []byte(manifest), "Content-Type", v1.MediaTypeImageManifest)
				a.Answers = slices.DeleteFunc(a.Answers, func(want archivedAnswer) bool { return want.Path == "/v2/library/hello/manifests/1.0" })
				a.Answers = append(a.Answers, archivedAnswer{"/v2/library/hello/blobs/" + a.Condemned.String(), a.Condemned.Encoded()})
			}

			collector, err := factory.Create(t.Context(), "elliptics", a.parameters(groups...))
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, collector.(io.Closer).Close()) })
			registry, err := storage.NewRegistry(t.Context(), collector)
			require.NoError(t, err)
			require.NoError(t, storage.MarkAndSweep(t.Context(), collector, registry, storage.GCOpts{Quiet: true}))
			a.requireAnswers(t, client)

			client.Expect(http.StatusCreated, http.MethodPut, a.Upload.Location+"&digest="+a.Upload.Digest, []byte(a.Upload.Rest))
			client.Expect(http.StatusOK, http.MethodGet, "/v2/library/hello/blobs/"+a.Upload.Digest, nil)
		})
	}
}

// A group that has missed the writes of an earlier driver, whose registry was then killed, catches
// up without a read, and then serves everything alone.
func TestMissedWritesOfEarlierDriver(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	a := openArchive(t, "1764a646", 3)
	parameters, err := config.ParseParameters(a.parameters(1, 2, 3))
	require.NoError(t, err)
	tool, err := backend.OpenForTool(t.Context(), parameters, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, tool.Close()) })
	require.NoError(t, tool.WaitForTool(t.Context()))
	writers, err := tool.Store().List(t.Context(), quorum.WritersList)
	require.NoError(t, err)
	require.NotZero(t, writers.Len())
	isMarked := func() bool {
		marks, err := tool.Store().Groups().GapMarks(t.Context())
		return err != nil || marks[3] != 0
	}
	require.True(t, isMarked())

	a.serve(t, 1, 2, 3)
	require.Eventually(t, func() bool { return !isMarked() }, 5*time.Minute, time.Second)
	a.requireAnswers(t, a.serve(t, 3))
}
