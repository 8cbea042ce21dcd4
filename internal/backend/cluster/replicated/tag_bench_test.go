package replicated_test

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// BenchmarkMovedTag compares a HEAD of a new tag with that of a tag whose history is full. It omits
// the network and access control, which would hide the difference.
func BenchmarkMovedTag(b *testing.B) {
	b.Run("single", func(b *testing.B) {
		n, err := openNode(b.TempDir())
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, n.Close()) })
		compareTags(b, local.New(n, 1, local.Options{Namespace: "TEST"}))
	})
	b.Run("cluster", func(b *testing.B) { compareTags(b, newMachines(b, 3).awaitLeader().store(1)) })
}

// compareTags alternates between the tags and reports medians, so that other load cancels out.
func compareTags(b *testing.B, storage kv.Store) {
	s := imagestest.NewStore(b, storage, db.Options{})
	for i := range uint64(db.MaxHistory) {
		imagestest.PutImage(b, s, "app", i, "moved")
	}
	imagestest.PutImage(b, s, "app", db.MaxHistory, "moved", "new")
	handler := api.New(s, api.Options{})
	withBarrier := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(kv.AsOf(r.Context(), time.Now())))
	})
	times := make(map[string][]time.Duration)
	for b.Loop() {
		for _, tag := range []string{"new", "moved"} {
			begun := time.Now()
			w := registrytest.Record(withBarrier, http.MethodHead, "/v2/app/manifests/"+tag, nil)
			times[tag] = append(times[tag], time.Since(begun))
			require.Equal(b, http.StatusOK, w.Code)
		}
	}
	median := func(tag string) float64 {
		slices.Sort(times[tag])
		return float64(times[tag][len(times[tag])/2])
	}
	b.ReportMetric(median("new"), "new-ns")
	b.ReportMetric(median("moved"), "moved-ns")
	b.ReportMetric(median("moved")/median("new"), "moved/new")
}
