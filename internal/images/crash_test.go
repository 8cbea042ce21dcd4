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
