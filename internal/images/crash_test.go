package images_test

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

var errKilled = errors.New("the process was killed")

// mortal simulates a process that crashes just before a chosen write.
type mortal struct {
	*imagestest.MemStore
	left atomic.Int64 // writes remaining until the crash
}

func (m *mortal) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if m.left.Load() < 0 {
		return kv.Value{}, errKilled
	}
	return m.MemStore.Read(ctx, group, key, offset, size)
}

func (m *mortal) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if m.left.Add(-1) < 0 {
		return errKilled
	}
	return m.MemStore.Write(ctx, group, key, w)
}

func (m *mortal) Remove(context.Context, uint32, string) error { return errKilled }

// At whatever point of a push a registry is killed, garbage collection removes the data that the
// registry had written.
func TestKilledPushLeavesNothing(t *testing.T) {
	racetest.SkipSequential(t)
	content := imagestest.Random(700_000, 1)
	d := digest.FromBytes(content)
	pushes := map[string]func(ctx context.Context, s *images.Store) error{
		"whole": func(ctx context.Context, s *images.Store) error {
			_, err := s.PutBlob(ctx, "r", bytes.NewReader(content), d, "")
			return err
		},
		"in parts": func(ctx context.Context, s *images.Store) error {
			for _, part := range [][]byte{content[:300_000], content[300_000:600_000]} {
				if _, err := s.Append(ctx, "r", "id", -1, "", bytes.NewReader(part)); err != nil {
					return err
				}
			}
			_, err := s.Finish(ctx, "r", "id", -1, bytes.NewReader(content[600_000:]), d, "")
			return err
		},
	}
	for name, push := range pushes {
		t.Run(name, func(t *testing.T) {
			for writes := int64(0); ; writes++ {
				groups := imagestest.NewMemStore(1)
				a := imagestest.NewRegistry(t, groups)
				a.DB().Options().UploadExpiry = time.Hour
				dying := &mortal{MemStore: groups}
				dying.left.Store(writes)
				s := a.Another(dying)
				done := push(t.Context(), s)
				require.NoError(t, s.Records().Close())
				if done == nil {
					require.NotZero(t, a.Keys("chunk:"))
				}
				a.Pass(2 * imagestest.Long)
				require.Zero(t, a.Keys("chunk:"), "killed before write %d", writes+1)
				if done == nil {
					return
				}
			}
		})
	}
}

// unlisting loses the writes to the list of manifests of the repository "r".
type unlisting struct{ *imagestest.MemStore }

func (u unlisting) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if key == db.ManifestsList("r") {
		return errKilled
	}
	return u.MemStore.Write(ctx, group, key, w)
}

// A killed push can store an index without listing it. Such an index still keeps its children.
func TestRemovalOfRepositoryTakesUnlistedIndexes(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	manifests := []*db.Manifest{imagestest.PutImage(t, a.Store, "r", 1, "v1")}
	killed := a.Another(unlisting{a.Groups})
	for range 2 { // The second index lists the first.
		content := imagestest.Index(t, imagestest.PointTo(manifests[len(manifests)-1]))
		_, err := killed.PutManifest(t.Context(), "r", images.PutManifest{Content: content})
		require.Error(t, err)
		index, err := a.Manifest(t.Context(), "r", digest.FromBytes(content))
		require.NoError(t, err)
		manifests = append(manifests, index)
	}
	a.Mu.Lock()
	a.Now = a.Now.Add(2 * db.PendingUseTimeout) // The pins of the pushes expire.
	a.Mu.Unlock()

	for _, isDryRun := range []bool{true, false} {
		removed, err := imagestest.AsAdmin(a, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r", DryRun: isDryRun})
		require.NoError(t, err)
		require.Equal(t, len(manifests), removed.Manifests)
	}
	for _, m := range manifests {
		_, err := a.Manifest(t.Context(), "r", m.Digest)
		require.ErrorIs(t, err, images.ErrManifestUnknown)
	}
	restored, err := a.Undelete(t.Context(), images.Undelete{Repository: "r"})
	require.NoError(t, err)
	require.Len(t, restored.Manifests, len(manifests))
}
