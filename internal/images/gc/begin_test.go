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
// images or an old secret by then, it may have old trash, so readers must query every hour.
func TestNewStoreHasNoOldTrash(t *testing.T) {
	for name, c := range map[string]struct {
		secretAge       time.Duration // 0 without a secret
		hasImage, isNew bool
	}{
		"an empty store":            {isNew: true},
		"an upload has just begun":  {secretAge: time.Second, isNew: true},
		"a server ran a day ago":    {secretAge: imagestest.Day},
		"an image has been written": {hasImage: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(timescale.Epoch.Truncate(time.Hour).Add(101 * imagestest.Day)))
			groups := imagestest.NewMemStore(1)
			var queries atomic.Int64
			groups.Count = func(_, key string) {
				if strings.HasPrefix(key, "trash:") {
					queries.Add(1)
				}
			}
			s := imagestest.Open(t, groups, store.Options{}, db.Options{})
			if c.secretAge > 0 {
				_, err := s.SharedSecret(t.Context())
				require.NoError(t, err)
				time.Sleep(c.secretAge)
			}
			if c.hasImage {
				imagestest.PutImage(t, s, "r", 1, "v1")
			}
			stop := gc.New(s, gc.Options{}).Start()
			synctest.Wait()
			stop()

			queries.Store(0)
			_, err := s.Records().Trash(t.Context())
			require.NoError(t, err)
			if c.isNew {
				require.Less(t, queries.Load(), int64(10), name)
			} else {
				require.Greater(t, queries.Load(), int64(100*24), name)
			}
		})
	}
}
