// Package listings reads the layers of images on request, and caches their listings by digest.
//
// Requests that need the same layer share one read. A read outlives its last request by a short
// time, so that a page can show the progress and reload itself. Finished listings and those in
// progress share one limit on memory.
//
// The package checks no permissions. A caller proves its access to a layer by passing the blob,
// which it must have looked up in the image's own repository.
package listings

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	concurrentReads = 2
	linger          = 10 * time.Second
	// readMemory is the cost of a layer without entries, which limits the number of cached layers.
	readMemory = 1 << 10
)

// ErrFull means that the listings of other requests take all of the memory.
var ErrFull = errors.New("the memory for listings is in use")

// LayerError says which layer could not be read.
type LayerError struct {
	Digest digest.Digest
	Err    error
}

func (e *LayerError) Error() string { return fmt.Sprintf("layer %s: %v", e.Digest, e.Err) }
func (e *LayerError) Unwrap() error { return e.Err }

// Progress says how many of the compressed bytes have been read. It is the error of a request whose
// wait has ended.
type Progress struct{ Done, Total int64 }

func (p *Progress) Error() string { return fmt.Sprintf("%d of %d bytes are read", p.Done, p.Total) }

// Cache holds the listings of layers. It is safe for concurrent use.
type Cache struct {
	limits   rootfs.Limits
	capacity int64
	slots    *semaphore.Weighted // limits the reads
	merging  *semaphore.Weighted // limits the file systems in memory to those of one request
	wg       sync.WaitGroup

	mu      sync.Mutex
	reads   map[digest.Digest]*read
	unused  list.List // the finished reads without users, least recently used first
	memory  int64
	changed chan struct{} // closed and replaced when a read finishes
}

// read is a layer that is queued, being read, or finished. Cache.mu guards its mutable fields.
type read struct {
	digest   digest.Digest
	cancel   context.CancelFunc
	progress atomic.Int64
	usage    rootfs.Usage
	memory   int64 // its part of Cache.memory
	users    int
	unused   *list.Element
	finished bool
	layer    rootfs.Layer
	err      error
}

// New returns an empty Cache, which must be closed. It has room for the largest permitted image.
func New(limits rootfs.Limits) *Cache {
	largest := rootfs.Usage{Entries: limits.Entries, NameBytes: limits.NameBytes}.Memory()
	return &Cache{
		limits: limits, capacity: largest + largest/16, slots: semaphore.NewWeighted(concurrentReads), merging: semaphore.NewWeighted(1),
		reads: make(map[digest.Digest]*read), changed: make(chan struct{}),
	}
}

// Close stops all reads.
func (c *Cache) Close() {
	c.mu.Lock()
	for _, r := range c.reads {
		r.cancel()
	}
	c.mu.Unlock()
	c.wg.Wait()
}

// Use passes the file system of each image to use, which must not retain them. An image is given as
// its layers, lowest first. If these are not read within the wait, the error is a *Progress.
func (c *Cache) Use(ctx context.Context, wait time.Duration, layers [][]*images.Blob, use func([]*rootfs.FS) error) error {
	reads := c.acquire(ctx, layers)
	err := c.await(ctx, wait, reads)
	if _, isUnfinished := errors.AsType[*Progress](err); isUnfinished {
		time.AfterFunc(linger, func() { c.release(reads) })
		return err
	}
	defer c.release(reads)
	if err != nil {
		return err
	}
	if err := c.merging.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.merging.Release(1)
	ctx, end := bulk.Begin(ctx, bulk.Download)
	defer end()
	merged := make([]*rootfs.FS, len(reads))
	for i, image := range reads {
		var listed []rootfs.Layer
		for _, r := range image {
			listed = append(listed, r.layer)
		}
		if merged[i], err = rootfs.Merge(ctx, listed, c.limits); err != nil {
			return err
		}
	}
	return use(merged)
}

// acquire joins or starts the read of each layer.
func (c *Cache) acquire(ctx context.Context, layers [][]*images.Blob) [][]*read {
	c.mu.Lock()
	defer c.mu.Unlock()
	reads := make([][]*read, len(layers))
	for i, image := range layers {
		for _, blob := range image {
			r := c.reads[blob.Digest]
			if r == nil {
				r = c.start(ctx, blob)
			}
			if r.unused != nil {
				c.unused.Remove(r.unused)
				r.unused = nil
			}
			r.users++
			reads[i] = append(reads[i], r)
		}
	}
	return reads
}

// release ends a request's use of its reads. Those that no other request needs are cached if their
// result is final, and are otherwise stopped and forgotten.
func (c *Cache) release(reads [][]*read) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, image := range reads {
		for _, r := range image {
			r.users--
			switch {
			case r.users > 0:
			case r.isFinal():
				r.unused = c.unused.PushBack(r)
			default:
				r.cancel()
				delete(c.reads, r.digest)
				if r.finished {
					c.setMemory(r, 0)
				}
			}
		}
	}
}

// await waits until all reads have finished, or until one of them rules out a result.
func (c *Cache) await(ctx context.Context, wait time.Duration, reads [][]*read) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		changed, err := c.check(reads)
		if _, isUnfinished := errors.AsType[*Progress](err); !isUnfinished || ctx.Err() != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// check returns nil if all reads have succeeded. The channel is closed when that may have changed.
func (c *Cache) check(reads [][]*read) (<-chan struct{}, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var progress Progress
	var failure error
	var memory int64
	finished := true
	seen := make(map[*read]bool)
	for _, image := range reads {
		var usage rootfs.Usage
		for _, r := range image {
			usage.Add(r.usage)
			if seen[r] {
				continue
			}
			seen[r] = true
			memory += readMemory + r.usage.Memory()
			progress.Done += r.progress.Load()
			progress.Total += r.usage.Compressed
			finished = finished && r.finished
			if r.err != nil {
				failure = &LayerError{r.digest, r.err}
			}
		}
		if err := c.limits.Check(usage); err != nil {
			return nil, err
		}
	}
	switch {
	case memory > c.capacity:
		return nil, rootfs.Refusal("the layers together have too many files for the registry's memory")
	case failure != nil, finished:
		return nil, failure
	}
	return c.changed, &progress
}

// start queues the read of a layer. The caller holds c.mu.
func (c *Cache) start(ctx context.Context, blob *images.Blob) *read {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r := &read{digest: blob.Digest, cancel: cancel, usage: rootfs.Usage{Compressed: blob.Size}}
	c.reads[r.digest] = r
	c.wg.Go(func() {
		defer cancel()
		layer, err := c.list(ctx, r, blob)
		c.finish(r, layer, err)
	})
	return r
}

func (c *Cache) list(ctx context.Context, r *read, blob *images.Blob) (rootfs.Layer, error) {
	if err := c.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer c.slots.Release(1)
	account := func(usage rootfs.Usage) error { return c.account(r, usage) }
	if err := account(rootfs.Usage{Compressed: blob.Size}); err != nil {
		return nil, err
	}
	ctx, end := bulk.Begin(ctx, bulk.Download)
	defer end()
	content := blob.Reader(ctx, 0, -1)
	defer content.Close()
	return rootfs.ReadLayer(ctx, io.TeeReader(content, r), blob.Size, c.limits, account)
}

// Write counts the bytes that were read.
func (r *read) Write(p []byte) (int, error) {
	r.progress.Add(int64(len(p)))
	return len(p), nil
}

// account records the growth of a listing, and evicts unused listings to make room for it.
func (c *Cache) account(r *read, usage rootfs.Usage) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.usage = usage
	c.setMemory(r, readMemory+usage.Memory())
	for c.memory > c.capacity {
		if c.unused.Len() == 0 {
			return ErrFull
		}
		oldest := c.unused.Remove(c.unused.Front()).(*read)
		c.setMemory(oldest, 0)
		delete(c.reads, oldest.digest)
	}
	return nil
}

func (c *Cache) setMemory(r *read, bytes int64) {
	c.memory += bytes - r.memory
	r.memory = bytes
}

func (c *Cache) finish(r *read, layer rootfs.Layer, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.finished = true
	r.layer, r.err = layer, err
	switch {
	case r.users == 0:
		c.setMemory(r, 0)
	case err != nil:
		c.setMemory(r, min(r.memory, readMemory))
	}
	close(c.changed)
	c.changed = make(chan struct{})
}

// isFinal reports whether another read would have the same result.
func (r *read) isFinal() bool {
	_, isRefusal := errors.AsType[rootfs.Refusal](r.err)
	succeeded := r.finished && r.err == nil
	return succeeded || isRefusal
}
