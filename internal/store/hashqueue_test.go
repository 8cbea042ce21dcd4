package store

import (
	"crypto/sha256"
	"hash"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// blockedHash is a hash whose Write method blocks until the channel "proceed" is closed.
type blockedHash struct {
	hash.Hash
	proceed chan struct{}
}

func (h blockedHash) Write(p []byte) (int, error) {
	<-h.proceed
	return h.Hash.Write(p)
}

// While hashing is blocked, a writer continues to store chunks, but stops after two chunks. The
// writer keeps the memory of these chunks until they are hashed.
func TestHashingOverlapsWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunk = 1 << 20
		groups := kvtest.NewMem(1)
		s := newTestStore(t, groups, Options{ChunkSize: chunk})
		data := kvtest.Random(5*chunk+1, 1)
		sum := blockedHash{sha256.New(), make(chan struct{})}
		w := s.NewWriter(t.Context(), "blob")
		w.Sum = sum
		written := make(chan error)
		go func() {
			_, err := w.Write(data)
			written <- err
		}()
		synctest.Wait()
		require.Len(t, groups.Keys(1, "chunk:"), 2)
		require.EqualValues(t, 2*chunk, s.writes.used.Load())

		close(sum.proceed)
		require.NoError(t, <-written)
		_, _, err := w.Flush(t.Context())
		require.NoError(t, err)
		require.Equal(t, sha256.Sum256(data), [sha256.Size]byte(sum.Sum(nil)))
		require.Zero(t, s.writes.used.Load())
	})
}

// The memory of an abandoned writer is not reused while the data in that memory is still being
// hashed.
func TestAbandonWaitsForHashing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestStore(t, kvtest.NewMem(1), Options{ChunkSize: 4 << 20})
		sum := blockedHash{sha256.New(), make(chan struct{})}
		w := s.NewWriter(t.Context(), "blob")
		w.Sum = sum
		_, err := w.Write(make([]byte, 1<<20))
		require.NoError(t, err)
		go w.Abandon()
		synctest.Wait()
		require.EqualValues(t, 1<<20, s.writes.used.Load())
		close(sum.proceed)
		synctest.Wait()
		require.Zero(t, s.writes.used.Load())
	})
}
