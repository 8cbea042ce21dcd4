package blobcache

import (
	"context"
	"errors"
	"hash/crc32"
	"io"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
)

// Reader reads a range of a blob. It never returns a premature io.EOF, and it is not safe for
// concurrent use.
type Reader struct {
	ctx    context.Context //nolint:containedctx // Read has no context.
	cache  *Cache
	digest digest.Digest
	size   int64
	source Source
	whole  bool // the range is the whole blob

	offset, end int64
	buffer      *[blockSize]byte
	rest        []byte // the bytes at offset that were fetched, but not yet returned
	err         error

	entry *entry // nil if the reader bypasses the cache

	body     io.ReadCloser
	verifier digest.Verifier // set if the whole blob is read directly from the bucket
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	if err := r.fill(); err != nil {
		return 0, err
	}
	n := copy(p, r.rest)
	r.rest, r.offset = r.rest[n:], r.offset+int64(n)
	return n, nil
}

// WriteTo implements io.WriterTo.
func (r *Reader) WriteTo(w io.Writer) (total int64, err error) {
	for r.fill() == nil {
		n, err := w.Write(r.rest)
		r.rest = r.rest[n:]
		r.offset = r.offset + int64(n)
		total = total + int64(n)
		if err != nil {
			return total, err
		}
	}
	if errors.Is(r.err, io.EOF) {
		return total, nil
	}
	return total, r.err
}

// fill reads the next block into r.rest if r.rest is empty. If the cache file fails, it continues
// from the source.
func (r *Reader) fill() error {
	switch {
	case r.err != nil:
		return r.err
	case len(r.rest) > 0:
		return nil
	case r.offset == r.end:
		r.err = io.EOF
		return r.err
	}
	r.releaseBuffer() // A reader that waits for its block or for its turn needs no buffer.
	var served []uint32
	if e := r.entry; e != nil {
		if r.rest, r.err = r.readEntry(); !errors.Is(r.err, errFile) {
			return r.err
		}
		served, r.entry = e.sums[:r.offset/blockSize], nil
		r.cache.release(e)
	}
	if r.rest, r.err = r.readBody(served); r.err != nil && r.ctx.Err() == nil {
		r.err = r.source.Failed(r.ctx, r.err)
	}
	return r.err
}

// beginBlock waits for the download's turn, and then provides r.buffer.
func (r *Reader) beginBlock() {
	bulk.Yield(r.ctx)
	if r.buffer == nil {
		r.buffer = blocks.Get().(*[blockSize]byte)
	}
}

func (r *Reader) releaseBuffer() {
	if r.buffer != nil {
		blocks.Put(r.buffer)
		r.buffer = nil
	}
}

func (r *Reader) readEntry() ([]byte, error) {
	e, i := r.entry, int(r.offset/blockSize)
	if err := e.await(r.ctx, func() bool { return e.hashed > i }); err != nil {
		return nil, err
	}
	r.beginBlock()
	block, err := e.readBlock(i, r.buffer)
	if err != nil {
		e.update(func() { e.err = err })
		return nil, err
	}
	block = block[r.offset%blockSize:]
	return block[:min(int64(len(block)), r.end-r.offset)], nil
}

// readBody reads the next block directly from the bucket.
//
// If a cache file fails, the reader switches to the bucket midway, and served holds the CRCs of the
// blocks that it has already returned. A reader of a whole blob then downloads from the start,
// because it must verify the digest. The CRCs prove that the repeated blocks match those that it
// has returned.
func (r *Reader) readBody(served []uint32) (_ []byte, err error) {
	r.beginBlock()
	if r.body == nil {
		if r.whole {
			r.verifier = r.digest.Verifier()
			r.body, err = r.cache.openStream(r.ctx, r.source, r.size)
		} else {
			// Request a partial range without reading ahead. Clients often stop before the end of a
			// range, so reading ahead would waste traffic.
			r.body, err = r.source.Open(r.ctx, r.offset, r.end-r.offset)
		}
		if err != nil {
			return nil, err
		}
		for i := 0; r.whole && i < len(served); i++ {
			if _, err := io.ReadFull(io.TeeReader(r.body, r.verifier), r.buffer[:]); err != nil {
				return nil, unexpected(err)
			}
			if crc32.Checksum(r.buffer[:], castagnoli) != served[i] {
				return nil, errors.New("two downloads of the object differ")
			}
		}
	}
	block := r.buffer[:min(blockSize, r.end-r.offset)]
	if _, err := io.ReadFull(r.body, block); err != nil {
		return nil, unexpected(err)
	}
	if r.whole {
		_, _ = r.verifier.Write(block)
		if r.offset+int64(len(block)) == r.size && !r.verifier.Verified() {
			return nil, ErrDamaged
		}
	}
	return block, nil
}

func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// Close releases the reader's resources. Read returns io.ErrClosedPipe afterwards.
func (r *Reader) Close() error {
	if r.entry != nil {
		r.cache.release(r.entry)
	}
	if r.body != nil {
		_ = r.body.Close() // An error from Close does not affect the bytes already read.
	}
	r.releaseBuffer()
	*r = Reader{err: io.ErrClosedPipe}
	return nil
}
