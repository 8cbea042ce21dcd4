package gc_test

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// cancelingStore cancels a context after a number of writes.
type cancelingStore struct {
	kv.Store
	writesLeft atomic.Int64
	cancel     func()
}

func (s *cancelingStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	err := s.Store.Write(ctx, group, key, w)
	if s.writesLeft.Add(-1) == 0 {
		s.cancel()
	}
	return err
}

// An orderly stop of garbage collection leaves no pin that refuses an index.
func TestCanceledCollectionLeavesNoPin(t *testing.T) {
	longtest.Skip(t)
	for writes := int64(1); ; writes++ {
		mem := imagestest.NewMemStore(1)
		a := imagestest.NewRegistry(t, mem)
		child := imagestest.PutImage(t, a.Store, "r", 1)
		content, err := json.Marshal(registrytest.IndexOf(v1.Descriptor{MediaType: child.MediaType, Digest: child.Digest, Size: child.Size}))
		require.NoError(t, err)
		index := imagestest.Put(t, a.Store, "r", content, "v1")
		require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", index.Digest, ""))

		ctx, cancel := context.WithCancel(t.Context())
		canceling := &cancelingStore{Store: mem, cancel: cancel}
		collector := gc.New(a.Another(canceling), gc.Options{})
		canceling.writesLeft.Store(writes)
		_, _ = collector.Run(ctx, gc.RunOptions{Now: true})
		wasCanceled := ctx.Err() != nil
		cancel()
		if !wasCanceled {
			require.Greater(t, writes, int64(1), "the collection has written nothing")
			return
		}
		_, err = a.PutManifest(t.Context(), "r", images.PutManifest{Content: content, Tags: []string{"v2"}})
		require.NotErrorIs(t, err, images.ErrBeingDeleted, "after %d writes", writes)
	}
}
