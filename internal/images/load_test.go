package images_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// slowStore times out in its fifth write, and in every write that overlaps with another.
type slowStore struct {
	kv.Store
	writes, running atomic.Int32
}

func (s *slowStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	defer s.running.Add(-1)
	if s.running.Add(1) > 1 || s.writes.Add(1) == 5 {
		return wire.ErrTimeout
	}
	return s.Store.Write(ctx, group, key, w)
}

func TestLoaderDoesNotOverloadSlowStorage(t *testing.T) {
	const workers, each = 16, 500
	s := imagestest.NewStore(t, &slowStore{Store: kvtest.NewMem(1)}, db.Options{})
	l := s.NewLoader()
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := range each {
				assert.NoError(t, l.AddEntry(t.Context(), db.FixesList, format.Add(fmt.Sprint(w, "-", i), l.Timestamp(0))))
			}
		})
	}
	wg.Wait()
	require.NoError(t, l.Flush(t.Context()))
	list, err := s.DB().Records().List(t.Context(), db.FixesList)
	require.NoError(t, err)
	require.Equal(t, workers*each, list.Len())
}
