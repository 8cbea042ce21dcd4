//go:build full

package node_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// batchOperation gives the repository "app" the tags of "source", with writes that share syncs.
type batchOperation struct {
	prepare func(t *testing.T, s *images.Store)
	run     func(ctx context.Context, s *images.Store, onEvent func(api.Event)) error
	syncs   int
}

var batchTags = []string{"index", "v1", "v2"}

func fillRepository(t *testing.T, s *images.Store, name string) {
	imagestest.PutIndex(t, s, name, "index", imagestest.PutImage(t, s, name, 1, "v1"), imagestest.PutImage(t, s, name, 3))
	imagestest.PutImage(t, s, name, 2, "v2")
}

var batchOperations = map[string]batchOperation{
	"copy": {
		prepare: func(*testing.T, *images.Store) {},
		run: func(ctx context.Context, s *images.Store, onEvent func(api.Event)) error {
			c := copier.Copier{Images: s, API: api.New(s, api.Options{Secret: []byte("s3cr3t"), Event: func(_ *http.Request, e api.Event) { onEvent(e) }})}
			for _, tag := range batchTags {
				request := copier.Request{Source: images.ImageRef{Repository: "source", Tag: tag}, Destination: images.ImageRef{Repository: "app", Tag: tag}}
				if _, err := c.Copy(httptest.NewRequestWithContext(ctx, http.MethodPost, "/ui/copy", nil), request); err != nil {
					return err
				}
			}
			return nil
		},
		syncs: len(batchTags),
	},
	"undelete": {
		prepare: func(t *testing.T, s *images.Store) {
			fillRepository(t, s, "app")
			require.NoError(t, errorOf(imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "app"})))
		},
		run: func(ctx context.Context, s *images.Store, _ func(api.Event)) error {
			return errorOf(s.Undelete(ctx, images.Undelete{Repository: "app"}))
		},
		syncs: 1,
	},
}

// eachBatchOperation calls test for each operation, with a prepared registry on a disk in dir.
func eachBatchOperation(t *testing.T, test func(t *testing.T, op batchOperation, s *images.Store, disk *slowDisk, dir string)) {
	for name, op := range batchOperations {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir, disk := t.TempDir(), &slowDisk{MemFS: vfs.NewCrashableMem()}
				s := imagestest.Open(t, openLocal(t, dir, disk, smallSegment<<2), store.Options{}, images.Options{})
				fillRepository(t, s, "source")
				op.prepare(t, s)
				time.Sleep(2 * time.Second)
				disk.syncs.Store(0)
				test(t, op, s, disk, dir)
			})
		})
	}
}

func TestSyncsOfBatches(t *testing.T) {
	eachBatchOperation(t, func(t *testing.T, op batchOperation, s *images.Store, disk *slowDisk, _ string) {
		require.NoError(t, op.run(t.Context(), s, func(api.Event) {}))
		require.EqualValues(t, op.syncs, disk.syncs.Load())
		require.Equal(t, batchTags, imagestest.TagsOf(t, s, "app"))
	})
}

func TestBatchReportsNothingBeforeItsSync(t *testing.T) {
	eachBatchOperation(t, func(t *testing.T, op batchOperation, s *images.Store, disk *slowDisk, _ string) {
		s.Watch(func(_ context.Context, c images.Change) { t.Errorf("a failed change was reported: %+v", c) })
		disk.failNext.Store(true)
		err := op.run(t.Context(), s, func(e api.Event) { require.Equal(t, api.ActionPull, e.Action) })
		require.ErrorIs(t, err, kv.ErrReadOnly)
	})
}

// The power fails at writes throughout the operation, and the disk keeps what it was given so far.
func TestInterruptedBatchCanBeRepeated(t *testing.T) {
	eachBatchOperation(t, func(t *testing.T, op batchOperation, s *images.Store, disk *slowDisk, dir string) {
		random := rand.New(rand.NewPCG(1, 1))
		var outages []*vfs.MemFS
		disk.wrote = func() {
			outages = append(outages, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: random}))
		}
		require.NoError(t, op.run(t.Context(), s, func(api.Event) {}))
		disk.wrote = nil
		for i := 0; i < len(outages); i += 1 + random.IntN(3) {
			restarted := imagestest.Open(t, openLocal(t, dir, outages[i], smallSegment<<2), store.Options{}, images.Options{})
			for _, tag := range batchTags {
				if m, err := restarted.Tagged(t.Context(), "app", tag); err == nil {
					imagestest.RequireComplete(t, restarted, "app", m)
				}
			}
			if err := op.run(t.Context(), restarted, func(api.Event) {}); err != nil {
				require.ErrorIs(t, err, images.ErrNotDeleted, "write %d", i)
			}
			for _, tag := range batchTags {
				require.Equal(t, imagestest.Resolve(t, s, "source", tag), imagestest.Resolve(t, restarted, "app", tag), fmt.Sprint("write ", i))
			}
		}
	})
}
