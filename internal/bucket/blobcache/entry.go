package blobcache

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var blocks = sync.Pool{New: func() any { return new([blockSize]byte) }}

// errFile means that a cache file cannot be written or read, so the reader should continue directly
// from the source.
var errFile = errors.New("the cached file is unusable")

// entry is one blob in the cache: its file, and the progress of its download.
type entry struct {
	digest digest.Digest
	size   int64
	file   *os.File
	cancel context.CancelFunc // stops the fetch
	// admit reserves the blob's space in the cache, and must succeed before any block is written to
	// the file. Later calls return the result of the first call.
	admit func() error

	// The cache's mutex guards these fields.
	users    int // the number of readers, plus one while the download runs
	idle     *list.Element
	admitted bool

	mu       sync.Mutex
	arrived  []bool   // whether each block has been written to the file
	sums     []uint32 // the CRC of each block that has arrived
	hashed   int      // the number of leading blocks that were hashed, and so may be served
	err      error
	progress chan struct{} // closed when one of the fields above changes
}

func newEntry(d digest.Digest, size int64, file *os.File, cancel context.CancelFunc) *entry {
	n := (size + blockSize - 1) / blockSize
	return &entry{
		digest: d, size: size, file: file, cancel: cancel, users: 1,
		arrived: make([]bool, n), sums: make([]uint32, n), progress: make(chan struct{}),
	}
}

func (e *entry) update(change func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	change()
	close(e.progress)
	e.progress = make(chan struct{})
}

// await waits until the condition holds, or the entry has failed.
func (e *entry) await(ctx context.Context, condition func() bool) error {
	for {
		e.mu.Lock()
		ok := condition()
		err := e.err
		progress := e.progress
		e.mu.Unlock()
		if err != nil {
			return err
		}
		if ok {
			return nil
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// available returns the number of leading bytes that can be served.
func (e *entry) available() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return int64(e.hashed) * blockSize
}

func (e *entry) result() (done bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.hashed == len(e.sums), e.err
}

// fetch downloads the blob, and hashes its blocks in order as they arrive.
func (e *entry) fetch(ctx context.Context, source Source, requests *semaphore.Weighted) {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(1 + parallelRanges)
	g.Go(func() error { return e.hash(running) })
	rangeSize := rangeSizeFor(e.size)
	for offset := int64(0); offset < e.size && running.Err() == nil; offset += rangeSize {
		g.Go(func() error {
			if err := requests.Acquire(running, 1); err != nil {
				return err
			}
			defer requests.Release(1)
			return e.fetchRange(running, source, offset, min(offset+rangeSize, e.size))
		})
	}
	err := g.Wait()
	if err != nil && ctx.Err() == nil && !errors.Is(err, errFile) {
		err = source.Failed(ctx, err)
	}
	if err != nil {
		e.update(func() { e.err = err })
	}
}

// rangeSizeFor returns the size of the ranged requests for a blob of the given size. It divides the
// blob evenly among parallelRanges requests, rounds up to a multiple of blockSize, and stays
// between minRangeSize and maxRangeSize.
func rangeSizeFor(size int64) int64 {
	const step = parallelRanges * blockSize
	return min(max((size+step-1)/step*blockSize, minRangeSize), maxRangeSize)
}

func (e *entry) fetchRange(ctx context.Context, source Source, offset, end int64) error {
	body, err := source.Open(ctx, offset, end-offset)
	if err != nil {
		return err
	}
	defer body.Close()
	buffer := blocks.Get().(*[blockSize]byte)
	defer blocks.Put(buffer)
	for ; offset < end; offset += blockSize {
		block := buffer[:min(blockSize, end-offset)]
		if _, err := io.ReadFull(body, block); err != nil {
			return unexpected(err)
		}
		if err := e.admit(); err != nil {
			return err
		}
		if _, err := e.file.WriteAt(block, offset); err != nil {
			return fmt.Errorf("%w: %w", errFile, err)
		}
		i, sum := offset/blockSize, crc32.Checksum(block, castagnoli)
		e.update(func() { e.arrived[i], e.sums[i] = true, sum })
	}
	return nil
}

func (e *entry) hash(ctx context.Context) error {
	verifier := e.digest.Verifier()
	for i := range e.sums {
		if err := e.await(ctx, func() bool { return e.arrived[i] }); err != nil {
			return err
		}
		// Take the buffer only after the wait, so that a stalled download holds no memory.
		buffer := blocks.Get().(*[blockSize]byte)
		block, err := e.readBlock(i, buffer)
		_, _ = verifier.Write(block)
		blocks.Put(buffer)
		if err != nil {
			return err
		}
		if i == len(e.sums)-1 && !verifier.Verified() {
			return ErrDamaged
		}
		e.update(func() { e.hashed++ })
	}
	return nil
}

// readBlock reads the downloaded block i from the cache file into buffer, and verifies its CRC.
func (e *entry) readBlock(i int, buffer *[blockSize]byte) ([]byte, error) {
	offset := int64(i) * blockSize
	block := buffer[:min(blockSize, e.size-offset)]
	if _, err := e.file.ReadAt(block, offset); err != nil {
		return nil, fmt.Errorf("%w: %w", errFile, err)
	}
	if crc32.Checksum(block, castagnoli) != e.sums[i] {
		return nil, fmt.Errorf("%w: block %d has changed", errFile, i)
	}
	return block, nil
}
