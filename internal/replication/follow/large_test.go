package follow_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A copy holds a manifest while it downloads that manifest's only blob.
func TestFewLargeManifestsAreCopiedAtOnce(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	inVirtualTime(t, true, func(t *testing.T, source, local *site, f *follow.Follower) {
		enlarge := func(m *v1.Manifest) { m.Annotations = map[string]string{"a": strings.Repeat("x", store.LargeRead)} }
		var platforms []*images.Manifest
		for i := range 4 {
			config := imagestest.PutBlob(t, source.Store, "app", fmt.Append(nil, i))
			platforms = append(platforms, imagestest.Put(t, source.Store, "app", imagestest.Image(t, config, enlarge), fmt.Sprint(i)))
		}
		imagestest.PutIndex(t, source.Store, "app", "all", platforms...)
		var downloads atomic.Int32
		source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if strings.Contains(r.URL.Path, "/blobs/") {
				assert.LessOrEqual(t, int(downloads.Add(1)), store.LargeSlots)
				time.Sleep(time.Second)
				downloads.Add(-1)
			}
			registry.ServeHTTP(w, r)
		})

		pass(t, f)
		require.Equal(t, source.tags(), local.tags())
		imported, report := importProject(t, source, "app")
		require.Empty(t, report.Problems)
		require.Equal(t, source.tags(), imported.tags())
	})
}
