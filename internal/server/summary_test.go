package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// openEmbedded opens a data directory. If the directory is already open, the store connects to its
// node's socket, as another process would.
func openEmbedded(t testing.TB, dir string) *images.Store {
	t.Helper()
	settings := servertest.Default(t, dir)
	settings.Storage.WaitTimeout = waitTimeout
	storage, closeStorage := servertest.OpenStorage(t, settings.Storage)
	t.Cleanup(closeStorage)
	return servertest.Images(t, storage)
}

// A registry on an embedded node caches fingerprints, and must still notice the changes of other
// processes.
func TestCachedFingerprintsShowAllChanges(t *testing.T) {
	dir := t.TempDir()
	own, other := openEmbedded(t, dir), openEmbedded(t, dir)
	fingerprints := func(s *images.Store) (list []string) {
		summary, err := s.Summarize(t.Context(), []string{"a", "b", "c"}, "")
		require.NoError(t, err)
		for _, r := range summary.Repositories {
			list = append(list, r.Fingerprint)
		}
		return list
	}
	imagestest.PutImage(t, own, "a", 100, "v1")
	for i, writer := range []*images.Store{own, other} {
		for _, change := range []func(){
			func() { imagestest.PutImage(t, writer, "b", uint64(i)) },
			func() { imagestest.PutImage(t, writer, "b", 100, "v1") },
			func() { require.NoError(t, imagestest.DeleteTag(t.Context(), writer, "b", "v1", "")) },
		} {
			before := fingerprints(own)
			change()
			require.NotEqual(t, before, fingerprints(own))
			require.Equal(t, fingerprints(other), fingerprints(own))
		}
	}
}

// BenchmarkSummary measures the source's work for a follower's idle pass over 10,000 repositories
// with ten tags each, on an embedded node. It writes only the lists, because the summary reads
// nothing else.
func BenchmarkSummary(b *testing.B) {
	const repositories = 10_000
	s := openEmbedded(b, b.TempDir())
	records := s.DB().Records()
	var writes errgroup.Group
	writes.SetLimit(32)
	for i := range repositories {
		writes.Go(func() error {
			name, ts := fmt.Sprintf("team%d/app%d", i%100, i), records.Now()
			tags := make([]format.ListEntry, 10)
			for j := range tags {
				tags[j] = format.Add(fmt.Sprint("v", j), ts)
			}
			return records.AppendAll(b.Context(),
				store.Entries{List: db.CatalogList, Entries: []format.ListEntry{format.Add(name, ts)}},
				store.Entries{List: db.ManifestsList(name), Entries: []format.ListEntry{format.Add(db.PackDigest(digest.FromString(name)), ts)}},
				store.Entries{List: db.TagsList(name), Entries: tags})
		})
	}
	require.NoError(b, writes.Wait())
	handler := api.New(s, api.Options{Followable: s})
	b.ReportAllocs()
	for b.Loop() {
		listed := 0
		for last := ""; listed == 0 || last != ""; {
			response := registrytest.Record(handler, http.MethodGet, "/v2/_elliptics/follow/summary?last="+last, nil)
			b.StopTimer()
			page := registrytest.Decode[images.Summary](b, response.Body.Bytes())
			require.NotEmpty(b, page.Repositories)
			listed, last = listed+len(page.Repositories), page.Next
			b.StartTimer()
		}
		require.Equal(b, repositories, listed)
	}
}
