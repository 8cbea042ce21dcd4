package gc_test

import (
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func liveBytes() int64 {
	runtime.GC()
	runtime.GC() // The second cycle empties the pools.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The test is not parallel, because it measures the heap of the process.
func TestScansKeepNoAnnotations(t *testing.T) {
	longtest.Skip(t)
	const count, size = 32, 1 << 20
	groups := kvtest.NewMem(1)
	rules := &policy.Rules{Retention: []policy.Retention{{Repositories: policy.Patterns{"app"}, Tags: policy.Patterns{"*"}, Bytes: 1}}}
	s := imagestest.Open(t, groups, store.Options{}, db.Options{Rules: rules})
	config := imagestest.PutBlob(t, s, "app", []byte("{}"))
	for i := range count {
		annotate := func(m *v1.Manifest) { m.Annotations = map[string]string{fmt.Sprint(i): strings.Repeat("x", size)} }
		imagestest.Put(t, s, "app", imagestest.Image(t, config, annotate, config), fmt.Sprint(i))
	}
	limit := liveBytes() + count*size/2

	t.Run("snapshot", func(t *testing.T) {
		snapshot, err := s.Snapshot(t.Context())
		require.NoError(t, err)
		repository := snapshot.Repository("app")
		require.NoError(t, repository.Tags(t.Context(), func(images.TagSnapshot) error { return nil }))
		require.Less(t, liveBytes(), limit)
		runtime.KeepAlive(repository)
	})
	t.Run("budget", func(t *testing.T) {
		var afterManifests atomic.Int64
		groups.SetFaults(func(_ uint32, _, key string) (before, after error) {
			if strings.Contains(key, db.PulledList("app")) {
				afterManifests.Store(liveBytes())
			}
			return nil, nil
		}, nil)
		_, err := gc.New(s, gc.Options{}).Budgets(t.Context())
		require.NoError(t, err)
		require.Positive(t, afterManifests.Load())
		require.Less(t, afterManifests.Load(), limit)
	})
}
