// Package listings reads the layers of images on request, and caches their listings by digest.
//
// Requests that need the same layer share one read. A read outlives its last request by a short
// time, so that a page can show the progress and reload itself. Finished listings, those in
// progress, and merged images share one limit on memory. If it is reached, the youngest requests
// discard their work and queue, so that the oldest one finishes.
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
	"slices"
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

// LayerError says which layer could not be read.
type LayerError struct {
	Digest digest.Digest
	Err    error
}

func (e *LayerError) Error() string { return fmt.Sprintf("layer %s: %v", e.Digest, e.Err) }
func (e *LayerError) Unwrap() error { return e.Err }

// Progress says how many of the compressed bytes have been read. It is the error of a request whose
// wait has ended.
type Progress struct {
	Done, Total int64
	IsQueued    bool // the request waits for the memory that earlier requests use
}

func (p *Progress) Error() string { return fmt.Sprintf("%d of %d bytes are read", p.Done, p.Total) }

// Cache holds the listings of layers. It is safe for concurrent use.
type Cache struct {
	limits   rootfs.Limits
	capacity int64
	slots    *semaphore.Weighted // limits the reads
	merging  *semaphore.Weighted // admits one request at a time to merge and use file systems
	wg       sync.WaitGroup

	mu      sync.Mutex
	reads   map[digest.Digest]*read
	unused  list.List // the finished reads without users, least recently used first
	jobs    []*job    // the oldest first
	merged  []*Merged // least recently used first
	memory  int64
	changed chan struct{} // closed and replaced when a wait may be over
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

// Use passes the merged images to use, which must not retain them. An image is given as its layers,
// lowest first. If these are not read within the wait, the error is a *Progress.
func (c *Cache) Use(ctx context.Context, wait time.Duration, layers [][]*images.Blob, use func(*Merged) error) error {
	j := c.join(ctx, layers)
	err := c.await(ctx, wait, j, layers)
	if _, isUnfinished := errors.AsType[*Progress](err); isUnfinished {
		time.AfterFunc(linger, func() { c.leave(j) })
		return err
	}
	defer c.leave(j)
	if err != nil {
		return err
	}
	if err := c.merging.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.merging.Release(1)
	merged, err := c.merge(ctx, j)
	if err != nil {
		return err
	}
	return use(merged)
}

// acquire joins or starts the read of each layer. The caller holds c.mu.
func (c *Cache) acquire(ctx context.Context, layers [][]*images.Blob) [][]*read {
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

// release ends a job's use of its reads. Those that no other job needs are cached if their result
// is final, and are otherwise stopped and forgotten. The caller holds c.mu.
func (c *Cache) release(j *job) {
	for _, r := range slices.Concat(j.reads...) {
		r.users--
		switch {
		case r.users > 0:
		case r.isFinal():
			r.unused = c.unused.PushBack(r)
		default:
			r.cancel()
			c.forget(r)
		}
	}
	j.reads = nil
	c.notify()
}

// forget removes a read, with the merged images that refer to its entries.
func (c *Cache) forget(r *read) {
	c.setMemory(r, 0)
	delete(c.reads, r.digest)
	c.dropMerged(func(m *Merged) bool { return slices.Contains(m.reads, r) })
}

// await waits until all reads have finished, or until one of them rules out a result.
func (c *Cache) await(ctx context.Context, wait time.Duration, j *job, layers [][]*images.Blob) error {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		c.mu.Lock()
		if j.isQueued() && c.isNext(j) {
			j.reads = c.acquire(ctx, layers)
		}
		err := c.check(j)
		changed := c.changed
		c.mu.Unlock()
		if _, isUnfinished := errors.AsType[*Progress](err); !isUnfinished || waiting.Err() != nil {
			return err
		}
		select {
		case <-changed:
		case <-waiting.Done():
		}
	}
}

// check returns nil if all reads of a job have succeeded. The caller holds c.mu.
func (c *Cache) check(j *job) error {
	if j.isQueued() {
		return &Progress{IsQueued: true}
	}
	var progress Progress
	var failure error
	var memory int64
	seen := make(map[*read]bool)
	for _, image := range j.reads {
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
			if r.err != nil {
				failure = &LayerError{r.digest, r.err}
			}
		}
		if err := c.limits.Check(usage); err != nil {
			return err
		}
	}
	switch {
	case memory > c.capacity:
		return rootfs.Refusal("the layers together have too many files for the registry's memory")
	case failure != nil, !j.isReading():
		return failure
	}
	return &progress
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
	account := func(usage rootfs.Usage) error { return c.account(ctx, r, usage) }
	if err := account(rootfs.Usage{Compressed: blob.Size}); err != nil {
		return nil, err
	}
	transfer, end := bulk.Begin(ctx, bulk.Download)
	defer end()
	content := blob.Reader(transfer, 0, -1)
	defer content.Close()
	return rootfs.ReadLayer(transfer, io.TeeReader(content, r), blob.Size, c.limits, account)
}

// Write counts the bytes that were read.
func (r *read) Write(p []byte) (int, error) {
	r.progress.Add(int64(len(p)))
	return len(p), nil
}

// account records the growth of a listing, and waits until there is room for it.
func (c *Cache) account(ctx context.Context, r *read, usage rootfs.Usage) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	r.usage = usage
	c.setMemory(r, readMemory+usage.Memory())
	if c.evict() {
		return nil
	}
	c.notify() // A job may now be too large for any wait to help.
	for ctx.Err() == nil && !c.evict() {
		if c.queueYoungest() {
			continue
		}
		changed := c.changed
		c.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	return ctx.Err()
}

// evict drops unused listings and merged images until the rest fits, and reports whether it does.
func (c *Cache) evict() bool {
	for c.memory > c.capacity {
		switch {
		case c.unused.Len() > 0:
			c.forget(c.unused.Remove(c.unused.Front()).(*read))
		case len(c.merged) > 0:
			c.dropOldestMerged()
		default:
			return false
		}
	}
	return true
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
	if err != nil {
		c.setMemory(r, min(r.memory, readMemory))
	}
	c.notify()
}

func (c *Cache) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// isFinal reports whether another read would have the same result.
func (r *read) isFinal() bool {
	_, isRefusal := errors.AsType[rootfs.Refusal](r.err)
	succeeded := r.finished && r.err == nil
	return succeeded || isRefusal
}
