package server_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// flip flips a bit in a record, and writes the record back through the client, so that the servers'
// own checksums stay valid.
func flip(ctx context.Context, s *elliptics.Session, e elliptics.Entry) error {
	rec, err := s.Read(ctx, e.Key, 0, 0)
	if err != nil {
		return err
	}
	data := bytes.Clone(rec.Data)
	data[len(data)*3/4] ^= 4
	_, err = s.WithUserFlags(e.UserFlags).WriteData(ctx, e.Key, data)
	return err
}

func remove(ctx context.Context, s *elliptics.Session, e elliptics.Entry) error {
	_, err := s.Remove(ctx, e.Key)
	return err
}

// loseChunks calls the function lose for every chunk in the given groups.
func loseChunks(t *testing.T, c *ellipticstest.Cluster, lose func(context.Context, *elliptics.Session, elliptics.Entry) error, groups ...uint32) (lost int) {
	t.Helper()
	client, err := elliptics.New(elliptics.Config{Remotes: c.Remotes(), WaitTimeout: waitTimeout})
	require.NoError(t, err)
	defer client.Close()
	ctx := context.Background()
	require.Eventually(t, func() bool {
		return !slices.ContainsFunc(client.Remotes(), func(r elliptics.RemoteStatus) bool { return r.Connections == 0 })
	}, 20*time.Second, time.Millisecond, "not all nodes were reached")
	for _, g := range groups {
		s := client.NewSession(g)
		for e, err := range s.Iterate(ctx, g, elliptics.Iteration{}) {
			require.NoError(t, err)
			if e.UserFlags&0xff != 2 { // not a chunk
				continue
			}
			require.NoError(t, lose(ctx, s, e))
			lost++
		}
	}
	return lost
}

// A layer that is damaged or missing in every group is never served. The pull that detects it is
// aborted, and later requests get 404, so a client pushes the layer again, which repairs it.
func TestLostEverywhere(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for name, lose := range map[string]func(context.Context, *elliptics.Session, elliptics.Entry) error{"damaged": flip, "missing": remove} {
		for _, list := range [][]uint32{{1}, {1, 2}} {
			t.Run(fmt.Sprint(name, list), func(t *testing.T) {
				c := ellipticstest.Start(t, list...)
				registry := start(t, c, list...)
				content := imagestest.Random(1<<20, 1)
				url := pushBlob(t, registry, content)
				requireBlob(t, url, content)

				require.NotZero(t, loseChunks(t, c, lose, list...))
				resp, err := anonymous(t).Try("GET", url, nil)
				require.NotNil(t, resp.Response, err)
				if resp.StatusCode == http.StatusOK {
					require.Error(t, err, "the pull must not look complete")
					require.True(t, bytes.HasPrefix(content, resp.Content), "wrong bytes were served")
				} else {
					require.Equal(t, http.StatusServiceUnavailable, resp.StatusCode)
				}

				for _, method := range []string{"GET", "HEAD"} {
					anonymous(t).Expect(http.StatusNotFound, method, url, nil)
				}
				require.Equal(t, url, pushBlob(t, registry, content))
				requireBlob(t, url, content)
			})
		}
	}
}

// A damaged manifest that is stored in chunks is never served either. Pushing the manifest again
// repairs it, and also repairs its tag.
func TestLostManifest(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	registry := start(t, c)
	pushBlob(t, registry, []byte("{}"))
	manifest := fmt.Appendf(nil, `{"schemaVersion":2,"config":{"mediaType":"application/vnd.oci.empty.v1+json","size":2,"digest":%q},"layers":[],"annotations":{"long":%q}}`,
		digestOf([]byte("{}")), strings.Repeat("x", 100<<10))
	url := registry + "/v2/hello/manifests/latest"
	put := func() int {
		return anonymous(t).Do("PUT", url, manifest, "Content-Type", "application/vnd.oci.image.manifest.v1+json").StatusCode
	}
	require.Equal(t, http.StatusCreated, put())
	require.NotZero(t, loseChunks(t, c, remove, 1))
	for _, status := range []int{http.StatusServiceUnavailable, http.StatusNotFound} {
		anonymous(t).Expect(status, "GET", url, nil)
	}
	require.Equal(t, http.StatusCreated, put())
	got := anonymous(t).Expect(http.StatusOK, "GET", url, nil).Text()
	require.Equal(t, string(manifest), got)
}

// As long as one group has an intact copy, clients notice nothing, and the other groups are
// repaired from that copy.
func TestDamagedInOneGroup(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2)
	registry := start(t, c, 1, 2)
	content := imagestest.Random(6<<20, 1)
	url := pushBlob(t, registry, content)
	require.NotZero(t, loseChunks(t, c, flip, 1))
	for range 2 {
		requireBlob(t, url, content)
	}
}

// The only disk has lost all content, but still has its index. Everything reads as missing, and can
// be pushed again. The listing may lack tags, so it is refused until a repair.
func TestEverythingLostOnDisk(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	settings := configFile{elliptics: "embedded: " + data}
	content := imagestest.Random(100_000, 1)
	manifest := registrytest.NewManifest(registrytest.Config(content)).Content
	push := func(r *running) {
		pushBlob(t, r.url, content)
		anonymous(t).Expect(http.StatusCreated, "PUT", r.url+"/v2/hello/manifests/1", manifest, "Content-Type", "application/vnd.oci.image.manifest.v1+json")
		got := anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/hello/manifests/1", nil).Text()
		require.Equal(t, string(manifest), got)
	}
	r := settings.start(t)
	push(r)
	r.stop()

	files, err := filepath.Glob(filepath.Join(data, "group-1", "*.seg"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, f := range files {
		info, err := os.Stat(f)
		require.NoError(t, err)
		filetest.Write(t, f, make([]byte, info.Size()))
	}
	r = settings.start(t)
	anonymous(t).Expect(http.StatusNotFound, "GET", r.url+"/v2/hello/manifests/1", nil)
	push(r)
	anonymous(t).Expect(http.StatusServiceUnavailable, "GET", r.url+"/v2/hello/tags/list", nil)
}
