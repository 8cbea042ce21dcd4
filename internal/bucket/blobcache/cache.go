// Package blobcache serves evicted blobs through a bounded cache of plain files. A blob is fetched
// in parallel ranges, and is served while it arrives. Concurrent readers share one fetch. A blob
// that does not fit is streamed through memory instead, separately for each reader.
//
// A read of a whole blob never completes with wrong bytes: the last block is held back until the
// digest has been verified, and each block that is read from a file is checked against a CRC. The
// CRCs are kept only in memory, so the cache is empty after a restart.
package blobcache

import (
	"container/list"
	"context"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
)

// ErrDamaged means that an object has the wrong size or content.
var ErrDamaged = errors.New("the object does not match its digest")

// Source reads a blob's object from the bucket.
type Source interface {
	// Open opens a range of the object. It is called concurrently.
	Open(ctx context.Context, offset, length int64) (io.ReadCloser, error)
	// Failed is called once if a download fails, and returns the error for its readers.
	Failed(ctx context.Context, err error) error
}

const (
	blockSize = 256 << 10
	// minRangeSize and maxRangeSize bound the size of a ranged request, in bytes. A request below
	// the minimum would spend most of its time on latency.
	minRangeSize = 1 << 20
	maxRangeSize = 16 << 20
	// parallelRanges limits the concurrent ranged requests for one blob. maxRanges limits the
	// concurrent ranged requests of all downloads into the cache together.
	parallelRanges = 8
	maxRanges      = 256
	// defaultMaxFiles limits the number of cached blobs, because each keeps its file open, and the
	// systemd unit allows 65,536 file descriptors.
	defaultMaxFiles = 16 << 10
)

// Cache keeps recently read blobs in files, up to a total size. It is safe for concurrent use.
type Cache struct {
	// OwnsDirectory, if set, is called before each creation and removal of a file, which happens
	// only if it returns true. It must be set before the first read.
	OwnsDirectory func() bool

	dir      string
	limit    int64
	requests *semaphore.Weighted
	fetches  sync.WaitGroup
	streams  *semaphore.Weighted // limits the uncached reads that buffer ahead in memory
	partSize int64               // the size of a stream's ranged requests; tests lower it
	maxFiles int

	mu      sync.Mutex
	entries map[digest.Digest]*entry
	idle    list.List // the downloaded entries without readers, least recently used first
	bytes   int64     // the total size of the files, including those that are still growing
	// idleBytes is the total size of the entries in the list idle.
	idleBytes int64
	// promised is the total size of the entries whose download has started, but whose first block
	// has not arrived. When that block arrives, the method admit moves the entry's size from
	// promised to bytes.
	promised int64
	removed  []*os.File // the files of removed entries, which the method unlock deletes
}

// New returns a cache that keeps at most limit bytes in a directory, and deletes the directory's
// earlier content.
func New(dir string, limit int64) (*Cache, error) {
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	c := None()
	if limit == 0 {
		return c, nil
	}
	c.dir = dir
	c.limit = limit
	c.requests = semaphore.NewWeighted(memory.Scale(maxRanges))
	c.entries = make(map[digest.Digest]*entry)
	return c, os.MkdirAll(dir, 0o700)
}

// None returns a cache that keeps nothing, and streams each blob from its source.
func None() *Cache {
	return &Cache{streams: semaphore.NewWeighted(memory.Scale(maxStreams)), partSize: defaultPartSize, maxFiles: defaultMaxFiles}
}

// Open returns a reader for length bytes of a blob, starting at offset. The range must lie within
// the blob's size. The caller must close the reader. A partial read is verified against the digest
// only if the whole blob is in the cache.
func (c *Cache) Open(ctx context.Context, d digest.Digest, size int64, source Source, offset, length int64) *Reader {
	return &Reader{
		ctx: ctx, cache: c, digest: d, size: size, source: source, whole: length == size, offset: offset, end: offset + length,
		entry: c.acquire(ctx, d, size, source, offset, length),
	}
}

// acquire returns the entry for a read, or nil if the read should bypass the cache.
func (c *Cache) acquire(ctx context.Context, d digest.Digest, size int64, source Source, offset, length int64) *entry {
	c.mu.Lock()
	defer c.unlock()
	e := c.entries[d]
	if e != nil && offset > e.available()+maxRangeSize {
		// The download is still far from this offset, so a separate request is faster than waiting.
		return nil
	}
	if e == nil {
		if length < size || !c.fits(c.promised+size) || !c.mayChangeFiles() {
			return nil
		}
		file, err := os.CreateTemp(c.dir, d.Encoded()[:12]+"-*")
		if err != nil {
			// Bypass the cache, because the disk may be full, and streaming needs no disk space.
			return nil
		}
		fetchCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		e = newEntry(d, size, file, cancel)
		e.admit = sync.OnceValue(func() error { return c.admit(e) })
		c.entries[d] = e
		c.promised += size
		c.fetches.Go(func() {
			e.fetch(fetchCtx, source, c.requests)
			c.release(e)
		})
	}
	if e.idle != nil {
		c.unlistIdle(e)
	}
	e.users++
	return e
}

func (c *Cache) unlistIdle(e *entry) {
	c.idle.Remove(e.idle)
	e.idle = nil
	c.idleBytes -= e.size
}

// fits reports whether size more bytes would fit if all entries without readers were removed.
func (c *Cache) fits(size int64) bool { return c.bytes-c.idleBytes+size <= c.limit }

// admit makes room for an entry by removing idle entries. It is called only after the entry's first
// block has arrived. Otherwise, during an outage of the bucket, downloads that are bound to fail
// would push all other blobs out of the cache.
func (c *Cache) admit(e *entry) error {
	c.mu.Lock()
	defer c.unlock()
	if !c.fits(e.size) {
		return errFile
	}
	e.admitted = true
	c.promised -= e.size
	c.bytes += e.size
	for c.idle.Len() > 0 && (c.bytes > c.limit || len(c.entries) > c.maxFiles) {
		c.removeOldest()
	}
	return nil
}

func (c *Cache) removeOldest() {
	e := c.idle.Front().Value.(*entry)
	c.unlistIdle(e)
	c.remove(e)
}

// release is called when a reader, or the entry's own download, has finished using the entry.
func (c *Cache) release(e *entry) {
	c.mu.Lock()
	defer c.unlock()
	e.users--
	done, err := e.result()
	// A download that is its own last user is canceled, so that it cannot fill the cache.
	isAbandoned := !done && e.users == 1
	if (err != nil || isAbandoned) && c.entries[e.digest] == e {
		delete(c.entries, e.digest)
		e.cancel()
	}
	switch {
	case e.users > 0:
	case c.entries[e.digest] == e:
		e.idle = c.idle.PushBack(e)
		c.idleBytes += e.size
	default:
		c.remove(e)
	}
}

func (c *Cache) remove(e *entry) {
	if c.entries[e.digest] == e {
		delete(c.entries, e.digest)
	}
	if e.admitted {
		c.bytes -= e.size
	} else {
		c.promised -= e.size
	}
	c.removed = append(c.removed, e.file)
	e.cancel()
}

// unlock releases the mutex, and then deletes the files of the entries that were removed while it
// was held. Deleting a large file can take seconds, which must not block other readers.
func (c *Cache) unlock() {
	files := c.removed
	c.removed = nil
	c.mu.Unlock()
	for _, f := range files {
		_ = f.Close()
		if c.mayChangeFiles() {
			_ = os.Remove(f.Name()) // The next start removes any file that is left.
		}
	}
}

func (c *Cache) mayChangeFiles() bool { return c.OwnsDirectory == nil || c.OwnsDirectory() }

// Has reports whether the whole blob is in the cache.
func (c *Cache) Has(d digest.Digest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[d]
	if e == nil {
		return false
	}
	done, err := e.result()
	return done && err == nil
}

// Bytes returns the total size of the cached blobs.
func (c *Cache) Bytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

// Shrink removes the entries that have no readers.
func (c *Cache) Shrink() {
	c.mu.Lock()
	defer c.unlock()
	for c.idle.Len() > 0 {
		c.removeOldest()
	}
}

// Close stops all fetches, and removes the files that have no readers.
func (c *Cache) Close() {
	c.mu.Lock()
	for _, e := range c.entries {
		e.cancel()
	}
	c.mu.Unlock()
	c.fetches.Wait()
	c.Shrink()
}
