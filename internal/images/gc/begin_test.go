package gc_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// Readers of the trash skip the hours before a new store was initialized. If a store already has
// images when it is initialized, it may have old trash, so readers must query every hour.
func TestNewStoreHasNoOldTrash(t *testing.T) {
	for _, isNew := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			now := func() time.Time { return timescale.Epoch.Add(100 * imagestest.Day) }
			groups := imagestest.NewMemStore(1)
			var queries atomic.Int64
			groups.Count = func(_, key string) {
				if strings.HasPrefix(key, "trash:") {
					queries.Add(1)
				}
			}
			s := imagestest.Open(t, groups, store.Options{Now: now}, db.Options{Now: now})
			if !isNew {
				imagestest.PutImage(t, s, "r", 1, "v1")
			}
			stop := gc.New(s, gc.Options{}).Start()
			synctest.Wait()
			stop()

			queries.Store(0)
			_, err := s.Records().Trash(t.Context())
			require.NoError(t, err)
			if isNew {
				require.Less(t, queries.Load(), int64(10))
			} else {
				require.Greater(t, queries.Load(), int64(100*24))
			}
		})
	}
}
