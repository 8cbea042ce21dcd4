package blobcache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// blob is a Source whose object can differ from the content that its digest describes.
type blob struct {
	content, object []byte
	digest          digest.Digest
	gate            chan struct{} // if not nil, requests wait until it is closed
	fails           func() bool
	read, failures  atomic.Int64
}

func newBlob(size int, seed byte) *blob {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(content)
	return &blob{content: content, object: bytes.Clone(content), digest: digest.FromBytes(content)}
}

var errOutage = errors.New("outage")

func (b *blob) Open(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
	if b.gate != nil {
		select {
		case <-b.gate:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if b.fails != nil && b.fails() {
		return nil, errOutage
	}
	b.read.Add(length)
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(b.object), offset, length)), nil
}

func (b *blob) Failed(_ context.Context, err error) error { b.failures.Add(1); return err }

func (b *blob) open(ctx context.Context, c *Cache) *Reader {
	return c.Open(ctx, b.digest, int64(len(b.content)), b, 0, int64(len(b.content)))
}

func (b *blob) pull(t *testing.T, c *Cache) ([]byte, error) {
	r := b.open(t.Context(), c)
	defer r.Close()
	return io.ReadAll(r)
}

func newCache(t *testing.T, limit int64) *Cache {
	c, err := New(filepath.Join(t.TempDir(), "cache"), limit)
	require.NoError(t, err)
	t.Cleanup(func() {
		c.Close()
		files, _ := os.ReadDir(c.dir)
		assert.Empty(t, files)
		assert.Zero(t, c.Bytes())
	})
	return c
}

func TestReadersShareOneFetch(t *testing.T) {
	c, b := newCache(t, 64<<20), newBlob(rangeSize+blockSize+1, 1)
	b.gate = make(chan struct{})
	var readers sync.WaitGroup
	for range 8 {
		r := b.open(t.Context(), c)
		readers.Go(func() {
			defer r.Close()
			verifier := b.digest.Verifier()
			_, err := r.WriteTo(verifier)
			assert.NoError(t, err)
			assert.True(t, verifier.Verified())
		})
	}
	close(b.gate)
	readers.Wait()
	_, err := b.pull(t, c)
	require.NoError(t, err)
	require.EqualValues(t, len(b.content), b.read.Load())
}

func TestDamagedObjectNeverCompletes(t *testing.T) {
	for _, limit := range []int64{0, 8 << 20} {
		for _, size := range []int{1, blockSize, 3*blockSize + 5} {
			c, b := newCache(t, limit), newBlob(size, 1)
			b.object[0] ^= 1
			got, err := b.pull(t, c)
			require.ErrorIs(t, err, ErrDamaged)
			require.Less(t, len(got), size)
			require.EqualValues(t, 1, b.failures.Load())

			b.object = b.content[:size-1]
			_, err = b.pull(t, c)
			require.ErrorIs(t, err, io.ErrUnexpectedEOF)

			b.object = b.content
			got, err = b.pull(t, c)
			require.NoError(t, err)
			require.True(t, bytes.Equal(b.content, got))
		}
	}
}

func TestDamagedFileIsBypassed(t *testing.T) {
	c, b := newCache(t, 8<<20), newBlob(3*blockSize, 1)
	_, err := b.pull(t, c)
	require.NoError(t, err)
	c.fetches.Wait()
	_, err = c.entries[b.digest].file.WriteAt([]byte("damage"), 2*blockSize)
	require.NoError(t, err)
	got, err := b.pull(t, c)
	require.NoError(t, err)
	require.True(t, bytes.Equal(b.content, got))
	require.Zero(t, b.failures.Load(), "the object is intact")
	require.Zero(t, c.Bytes())
}

func TestAbandonedFetchStops(t *testing.T) {
	c, b := newCache(t, 8<<20), newBlob(blockSize, 1)
	b.gate = make(chan struct{})
	require.NoError(t, b.open(t.Context(), c).Close())
	c.fetches.Wait()
	require.Zero(t, c.Bytes())
	require.Zero(t, b.failures.Load())
}

// Random readers get the right bytes or the source's error, and the cache stays within its limit.
func TestRandomReads(t *testing.T) {
	const limit = 6 * blockSize
	c := newCache(t, limit)
	var requests atomic.Int64
	var all []*blob
	for i := range 7 {
		all = append(all, newBlob(i*blockSize+i+1, byte(i)))
		all[i].fails = func() bool { return requests.Add(1)%9 == 0 }
	}
	var readers sync.WaitGroup
	for seed := range uint64(6) {
		readers.Go(func() {
			random := rand.New(rand.NewPCG(seed, 1))
			for range 40 {
				b := all[random.IntN(len(all))]
				size := int64(len(b.content))
				offset, length := int64(0), size
				if random.IntN(3) == 0 {
					offset = random.Int64N(size)
					length = random.Int64N(size - offset + 1)
				}
				r := c.Open(t.Context(), b.digest, size, b, offset, length)
				wanted := min(length, random.Int64N(4*size)) // Some readers give up.
				got, err := io.ReadAll(io.LimitReader(r, wanted))
				assert.LessOrEqual(t, c.Bytes(), int64(limit))
				assert.NoError(t, r.Close())
				if !errors.Is(err, errOutage) && assert.NoError(t, err) {
					assert.True(t, bytes.Equal(b.content[offset:offset+wanted], got), fmt.Sprint(size, offset, length))
				}
			}
		})
	}
	readers.Wait()
}
