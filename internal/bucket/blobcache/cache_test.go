package blobcache

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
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

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// blob is a Source whose object can differ from the content that its digest describes.
type blob struct {
	content, object          []byte
	digest                   digest.Digest
	gate                     chan struct{} // if not nil, requests wait until it is closed
	fails                    func() bool
	read, requests, failures atomic.Int64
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
	b.requests.Add(1)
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
	c.partSize = blockSize + 1000
	t.Cleanup(func() {
		c.Close()
		files, _ := os.ReadDir(c.dir)
		assert.Empty(t, files)
		assert.Zero(t, c.Bytes())
		assert.Zero(t, c.idleBytes)
		assert.Zero(t, c.promised)
		assert.True(t, c.streams.TryAcquire(maxStreams), "a stream is still open")
	})
	return c
}

func TestReadersShareOneFetch(t *testing.T) {
	c, b := newCache(t, 64<<20), newBlob(2*minRangeSize+blockSize+1, 1)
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
	require.EqualValues(t, 3, b.requests.Load())
}

func TestRangeSize(t *testing.T) {
	for size, want := range map[int64]int64{1: 1 << 20, 16 << 20: 2 << 20, 16<<20 + 1: 2<<20 + blockSize, 1 << 40: 16 << 20} {
		require.Equal(t, want, rangeSizeFor(size), size)
	}
}

// Each request waits until all have arrived, so sequential requests would never finish.
func TestRangesAreParallel(t *testing.T) {
	for _, limit := range []int64{0, 8 << 20} {
		c, b := newCache(t, limit), newBlob(3*minRangeSize, 1)
		c.partSize = minRangeSize
		var arrived sync.WaitGroup
		arrived.Add(3)
		b.fails = func() bool { arrived.Done(); arrived.Wait(); return false }
		got, err := b.pull(t, c)
		require.NoError(t, err)
		require.True(t, bytes.Equal(b.content, got))
	}
}

func TestStreamsBeyondTheLimitUseOneRequest(t *testing.T) {
	c := newCache(t, 0)
	for i := range maxStreams + 1 {
		b := newBlob(2*blockSize, 1)
		r := b.open(t.Context(), c)
		defer r.Close()
		_, err := io.Copy(io.Discard, r)
		require.NoError(t, err)
		require.Equal(t, i == maxStreams, b.requests.Load() == 1)
	}
}

func TestLeastRecentlyUsedBlobLeaves(t *testing.T) {
	c := newCache(t, 300)
	downloads := func(b *blob) bool {
		before := b.requests.Load()
		_, err := b.pull(t, c)
		require.NoError(t, err)
		c.fetches.Wait()
		return b.requests.Load() > before
	}
	old, recent, large := newBlob(100, 1), newBlob(100, 2), newBlob(250, 3)
	require.True(t, downloads(recent) && downloads(old))
	require.False(t, downloads(recent))
	require.True(t, downloads(newBlob(150, 4)))
	require.False(t, downloads(recent))
	require.True(t, downloads(old))

	defer old.open(t.Context(), c).Close()
	require.True(t, downloads(large))
	require.False(t, downloads(recent), "a blob that cannot fit displaces nothing")
}

// The cache is most valuable during an outage, when clients keep asking for other blobs.
func TestFailedFetchDisplacesNothing(t *testing.T) {
	c, cached, other := newCache(t, 300), newBlob(200, 1), newBlob(200, 2)
	_, err := cached.pull(t, c)
	require.NoError(t, err)
	c.fetches.Wait()
	cached.fails, other.fails = func() bool { return true }, func() bool { return true }
	_, err = other.pull(t, c)
	require.ErrorIs(t, err, errOutage)
	_, err = cached.pull(t, c)
	require.NoError(t, err)
}

func TestOpenFilesAreLimited(t *testing.T) {
	c := newCache(t, 1<<20)
	c.maxFiles = 3
	for i := range byte(10) {
		_, err := newBlob(100, i).pull(t, c)
		require.NoError(t, err)
		c.fetches.Wait()
	}
	files, err := os.ReadDir(c.dir)
	require.NoError(t, err)
	require.Len(t, files, 3)
}

func TestUnwritableCacheIsBypassed(t *testing.T) {
	c, b := newCache(t, 8<<20), newBlob(3*blockSize, 1)
	b.gate = make(chan struct{})
	r := b.open(t.Context(), c)
	defer r.Close()
	require.NoError(t, r.entry.file.Close()) // Writes now fail, as on a full disk.
	close(b.gate)
	got, err := io.ReadAll(r)
	require.NoError(t, err)
	require.True(t, bytes.Equal(b.content, got))
	require.Zero(t, b.failures.Load())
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

// An intact second download must not complete the wrong bytes that the first one has served.
func TestSecondDownloadMustMatchServedBytes(t *testing.T) {
	c, b := newCache(t, 8<<20), newBlob(3*blockSize, 1)
	b.object[0] ^= 1
	e := newEntry(b.digest, int64(len(b.content)), nil, func() {})
	e.sums[0], e.err, e.users = crc32.Checksum(b.object[:blockSize], castagnoli), errFile, 2
	b.object = b.content
	r := &Reader{ctx: t.Context(), cache: c, digest: b.digest, size: e.size, source: b, whole: true, offset: blockSize, end: e.size, entry: e}
	defer r.Close()
	_, err := io.ReadAll(r)
	require.ErrorContains(t, err, "two downloads of the object differ")
}

func TestAbandonedFetchStops(t *testing.T) {
	c, b := newCache(t, 8<<20), newBlob(blockSize, 1)
	b.gate = make(chan struct{})
	require.NoError(t, b.open(t.Context(), c).Close())
	c.fetches.Wait()
	require.Zero(t, c.Bytes())
	require.Zero(t, b.failures.Load())
}

// faultySource fails some requests, and truncates or corrupts some responses.
type faultySource struct {
	*blob
	mu        sync.Mutex
	random    *rand.Rand
	corrupted atomic.Bool
}

func (s *faultySource) Open(ctx context.Context, offset, length int64) (io.ReadCloser, error) {
	s.mu.Lock()
	fault, at := s.random.IntN(40), s.random.Int64N(length)
	s.mu.Unlock()
	switch {
	case fault == 0:
		return nil, errOutage
	case fault == 1:
		length = at
	case fault == 2 && len(s.content)%2 == 0: // Blobs of odd size let the test check ranges.
		s.corrupted.Store(true)
		response := bytes.Clone(s.content[offset : offset+length])
		response[at] ^= 1
		return io.NopCloser(bytes.NewReader(response)), nil
	}
	return s.blob.Open(ctx, offset, length)
}

// checkRead reads a random range, and may stop or be canceled early.
func (s *faultySource) checkRead(t *testing.T, c *Cache, random *rand.Rand) (completed bool) {
	size := int64(len(s.content))
	offset, length := int64(0), size
	if random.IntN(3) == 0 {
		offset = random.Int64N(size)
		length = random.Int64N(size - offset + 1)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := c.Open(ctx, s.digest, size, s, offset, length)
	defer r.Close()
	if random.IntN(10) == 0 {
		go cancel()
	}
	got := make([]byte, min(length, random.Int64N(4*size)))
	_, err := io.ReadFull(r, got)
	assert.LessOrEqual(t, c.Bytes(), c.limit)
	switch {
	case err == nil:
		if int64(len(got)) == size || !s.corrupted.Load() {
			assert.True(t, bytes.Equal(s.content[offset:][:len(got)], got), "%d bytes at %d of %d are wrong", len(got), offset, size)
		}
	case errors.Is(err, context.Canceled):
		assert.Error(t, ctx.Err(), "another reader has canceled this read")
	case !errors.Is(err, errOutage) && !errors.Is(err, io.ErrUnexpectedEOF):
		assert.True(t, s.corrupted.Load(), "an intact object caused the error %v", err)
	}
	return err == nil
}

// damageFile overwrites a byte of the blob's file, if the blob is in the cache.
func (s *faultySource) damageFile(c *Cache, at int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[s.digest]; e != nil {
		_, _ = e.file.WriteAt([]byte{^s.content[at]}, at)
	}
}

// Under concurrent reads and faults, a whole blob is never wrong, every error has a cause, and the
// cache stays within its limit. The cleanup of newCache checks that nothing leaks.
func TestRandomReads(t *testing.T) {
	longtest.SkipConcurrent(t)
	var blobs []*blob
	for i, size := range []int{1, 2, blockSize, blockSize + 1, 2*blockSize + 2, minRangeSize + 1, minRangeSize + 2, 2*minRangeSize + 1, 2*minRangeSize + 2} {
		blobs = append(blobs, newBlob(size, byte(i)))
	}
	for seed := range uint64(4) {
		const readers, reads = 6, 50
		c := newCache(t, int64(seed)*minRangeSize*3/2)
		var sources []*faultySource
		for i, b := range blobs {
			sources = append(sources, &faultySource{blob: b, random: rand.New(rand.NewPCG(seed, uint64(i)))})
		}
		var running sync.WaitGroup
		var completed atomic.Int64
		for reader := range uint64(readers) {
			running.Go(func() {
				random := rand.New(rand.NewPCG(reader, ^seed))
				for range reads {
					s := sources[random.IntN(len(sources))]
					if random.IntN(10) == 0 {
						s.damageFile(c, random.Int64N(int64(len(s.content))))
					}
					if s.checkRead(t, c, random) {
						completed.Add(1)
					}
				}
			})
		}
		running.Wait()
		require.Greater(t, completed.Load(), int64(readers*reads/2), "seed %d", seed)
	}
}
