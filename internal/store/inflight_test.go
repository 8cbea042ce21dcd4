package store

import (
	"context"
	"crypto/sha256"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// slowSync is an embedded node that takes data at once, and syncs it when the channel is closed.
type slowSync struct {
	*kvtest.Mem
	synced chan struct{}
}

func (s slowSync) WriteLocal(ctx context.Context, group uint32, key string, w kv.Write, done func()) (func(context.Context) error, error) {
	defer done()
	wait := func(context.Context) error {
		if format.IsChunk(key) {
			<-s.synced
		}
		return nil
	}
	return wait, s.Write(ctx, group, key, w)
}

// A chunk that waits for the disk's sync holds no memory, and is not acknowledged.
func TestUnsyncedChunksHoldNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunk = 2 * format.BlockSize
		node := slowSync{kvtest.NewMem(1), make(chan struct{})}
		s := newTestStore(t, node, Options{ChunkSize: chunk})
		w := s.NewWriter(t.Context(), "blob")
		w.Sum = sha256.New()
		_, err := w.Write(kvtest.Random(3*chunk, 1))
		require.NoError(t, err)
		flushed := make(chan error, 1)
		go func() {
			_, _, err := w.Flush(t.Context())
			flushed <- err
		}()
		synctest.Wait()
		assert.Zero(t, s.writes.used.Load())
		assert.Empty(t, flushed)
		close(node.synced)
		require.NoError(t, <-flushed)
	})
}

// Writers share the chunks in flight to nearby storage. For distant storage, each has its own.
func TestWritersShareChunksInFlight(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	const chunk, inFlight = 2 * format.BlockSize, 4
	data := kvtest.Random(12*chunk, 1)
	// mostBuffered returns the peak of the buffer memory, in chunks.
	mostBuffered := func(writers int, latency time.Duration) (most int64) {
		synctest.Test(t, func(t *testing.T) {
			groups := kvtest.NewMem(1)
			s := newTestStore(t, groups, Options{ChunkSize: chunk, ChunksInFlight: inFlight})
			groups.SetFaults(nil, func() time.Duration { return latency })
			write(t, s, "first", data)
			var writing sync.WaitGroup
			for i := range writers {
				writing.Go(func() {
					name := fmt.Sprint("upload:", i)
					w := s.NewWriter(t.Context(), name)
					_, err := w.Write(data)
					assert.NoError(t, err)
					content, _, err := w.Flush(t.Context())
					assert.NoError(t, err)
					assert.EqualValues(t, len(data), content.Size())
				})
			}
			for synctest.Wait(); s.writes.used.Load() > 0; synctest.Wait() {
				most = max(most, s.writes.used.Load()/chunk)
				time.Sleep(latency / 2)
			}
			writing.Wait()
			require.Zero(t, s.sending.Load())
		})
		return most
	}
	require.EqualValues(t, inFlight+1, mostBuffered(1, farLatency/10), "a single writer is not limited")
	require.LessOrEqual(t, mostBuffered(4, farLatency/10), int64(inFlight+4))
	require.EqualValues(t, 4*(inFlight+1), mostBuffered(4, farLatency))
}
