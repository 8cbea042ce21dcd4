package remote

import (
	"io"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/memory"
)

const (
	rangeSize = 8 << 20
	// maxRanges limits the buffered ranges of all downloads together, and so the connections of
	// each.
	maxRanges = 16
)

var sharedBuffers = sync.OnceValue(func() *rangeBuffers { return newRangeBuffers(memory.ScaleToMachine(maxRanges), rangeSize) })

// rangeBuffers is a budget of buffers. Unused buffers are left to the garbage collector.
type rangeBuffers struct {
	count int64
	size  int64 // of each buffer, in bytes
	slots *semaphore.Weighted
	pool  sync.Pool
}

func newRangeBuffers(count, size int64) *rangeBuffers {
	b := &rangeBuffers{count: count, size: size, slots: semaphore.NewWeighted(count)}
	b.pool.New = func() any { return new(make([]byte, size)) }
	return b
}

// tryGet returns an unfilled range, or nil if no buffer is free.
func (b *rangeBuffers) tryGet(start, end int64) *bufferedRange {
	if !b.slots.TryAcquire(1) {
		return nil
	}
	return &bufferedRange{start: start, end: end, buffer: b.pool.Get().(*[]byte)}
}

// put frees the buffer of a range that is full, or whose writer has ended.
func (b *rangeBuffers) put(r *bufferedRange) {
	b.pool.Put(r.buffer)
	b.slots.Release(1)
}

// bufferedRange holds the bytes [start, end) of a blob. One goroutine reads it while another fills
// it, so that clients see progress even on a slow link.
type bufferedRange struct {
	start, end int64
	buffer     *[]byte
	filled     atomic.Int64
	hasFailed  atomic.Bool   // the writer has given up
	progress   chan struct{} // signals that filled has grown; closed when the writer has ended
}

// missing returns the number of bytes that have not arrived.
func (r *bufferedRange) missing() int64 { return r.end - r.start - r.filled.Load() }

// fill reads the missing bytes.
func (r *bufferedRange) fill(from io.Reader) error {
	for {
		n, err := from.Read((*r.buffer)[r.filled.Load() : r.end-r.start])
		r.filled.Add(int64(n))
		select {
		case r.progress <- struct{}{}:
		default:
		}
		if r.missing() == 0 {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// await waits for the bytes at an offset of the blob. It returns none if they will never arrive.
func (r *bufferedRange) await(offset int64) []byte {
	consumed := offset - r.start
	for isFilling := true; isFilling && r.filled.Load() == consumed; {
		_, isFilling = <-r.progress
	}
	return (*r.buffer)[consumed:r.filled.Load()]
}
