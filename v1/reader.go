package v1

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// pieceSize is the number of bytes that one request reads. It is a multiple of 1 MiB because
// servers verify checksums in blocks of that size.
const pieceSize = 2 << 20

// Open returns a reader for length bytes of a file from offset; a negative length means to the end.
// The reader returns fewer bytes if the file ends earlier. It holds at most three pieces of 2 MiB
// in memory. It reads the newest copy, and if a group fails, it continues with another group that
// has the same copy.
func (s *Store) Open(ctx context.Context, path string, offset, length int64) (*Reader, error) {
	copies, err := s.copies(ctx, path)
	if err != nil {
		return nil, inPath("read", path, err)
	}
	r, err := s.open(ctx, path, copies, offset, length)
	return r, inPath("read", path, err)
}

// Copies returns the copies of a file, one for each group that has it. The newest copy comes first.
// Among copies with the same timestamp, the longest comes first.
func (s *Store) Copies(ctx context.Context, path string) ([]Copy, error) {
	copies, err := s.copies(ctx, path)
	return copies, inPath("read", path, err)
}

// OpenCopy returns a reader for the copy of one group.
func (s *Store) OpenCopy(ctx context.Context, path string, c Copy) (*Reader, error) {
	r, err := s.open(ctx, path, []Copy{c}, 0, -1)
	return r, inPath("read", path, err)
}

func (s *Store) open(ctx context.Context, path string, copies []Copy, offset, length int64) (*Reader, error) {
	if offset < 0 {
		return nil, fmt.Errorf("negative offset %d", offset)
	}
	best := copies[0]
	same := copies[:0:0]
	for _, c := range copies {
		if c.time == best.time && c.Size == best.Size {
			same = append(same, c)
		}
	}
	f := &fetcher{store: s, path: path, copies: same}
	r := &Reader{path: path}
	if best.Size <= int64(len(directoryMark)) {
		rec, err := f.fetch(ctx, 0, best.Size)
		if err != nil {
			return nil, err
		}
		content, dir := decode(rec)
		if dir {
			return nil, ErrIsDir
		}
		r.size = int64(len(content))
		from := min(offset, r.size)
		to := r.size
		if length >= 0 {
			to = min(to, from+length)
		}
		r.current, r.rest = &elliptics.Record{}, content[from:to]
		r.end = io.EOF
		return r, nil
	}
	r.size = best.Size
	to := r.size
	if length >= 0 && length < to-min(offset, to) {
		to = offset + length
	}
	ctx, r.cancel = context.WithCancel(ctx)
	r.pieces = make(chan *elliptics.Record, 1)
	go func() {
		defer close(r.pieces)
		r.failure = f.run(ctx, r.pieces, offset, to)
	}()
	return r, nil
}

// Reader reads a file. It must be closed, and is not safe for concurrent use.
type Reader struct {
	path    string
	size    int64
	pieces  chan *elliptics.Record
	failure error // the fetcher's result, which is valid once pieces is closed
	cancel  context.CancelFunc
	current *elliptics.Record
	rest    []byte // the unread part of the current piece
	end     error  // the error to return after all buffered data has been read
}

// Size returns the length of the whole file in bytes.
func (r *Reader) Size() int64 { return r.size }

func (r *Reader) Read(b []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.end != nil {
			return 0, r.end
		}
		if r.current != nil {
			r.current.Release()
			r.current = nil
		}
		rec, ok := <-r.pieces
		if ok {
			r.current, r.rest = rec, rec.Data
		} else {
			r.end = cmp.Or(inPath("read", r.path, r.failure), io.EOF)
		}
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Close stops the reader and releases its buffers.
func (r *Reader) Close() error {
	if r.cancel != nil {
		r.cancel()
		for rec := range r.pieces { // drain the channel until the fetcher has stopped
			rec.Release()
		}
		r.cancel = nil
	}
	if r.current != nil {
		r.current.Release()
	}
	r.current = nil
	r.rest = nil
	r.end = errors.New("reader is closed")
	return nil
}

// fetcher reads a file of which several groups have identical copies. If one group fails, it
// continues with another.
type fetcher struct {
	store  *Store
	path   string
	copies []Copy // the copy that was last read successfully comes first
}

// run prefetches the given byte range of the file, and sends it to the channel in pieces. It
// returns nil only if it has sent the entire range.
func (f *fetcher) run(ctx context.Context, out chan<- *elliptics.Record, from, to int64) error {
	for from < to {
		rec, err := f.fetch(ctx, from, min(pieceSize, to-from))
		if err != nil {
			return err
		}
		from += int64(len(rec.Data))
		select {
		case out <- rec:
		case <-ctx.Done():
			rec.Release()
			return context.Cause(ctx)
		}
	}
	return nil
}

// The method fetch makes up to fetchAttempts rounds through all copies of a file. The pause after
// the first round is fetchPause, and it doubles with each further round.
const (
	fetchAttempts = 4
	fetchPause    = 100 * time.Millisecond
)

func (f *fetcher) fetch(ctx context.Context, offset, size int64) (rec *elliptics.Record, err error) {
	pause := fetchPause
	for range fetchAttempts {
		for i, c := range f.copies {
			rec, err = f.fetchCopy(ctx, c, offset, size)
			if err == nil {
				f.copies[0], f.copies[i] = f.copies[i], f.copies[0]
				return rec, nil
			}
			if ctx.Err() != nil {
				return nil, err
			}
		}
		if errors.Is(err, elliptics.ErrChecksum) {
			return nil, &DamageError{f.path, err}
		}
		if elliptics.Retry(err) == wire.RetryNever {
			return nil, err
		}
		if err := sleep.For(ctx, pause); err != nil {
			return nil, err
		}
		pause *= 2
	}
	return nil, err
}

func (f *fetcher) fetchCopy(ctx context.Context, c Copy, offset, size int64) (*elliptics.Record, error) {
	sess := f.store.read
	rec, err := sess.WithGroups(c.Group).Read(ctx, sess.Key(f.path), uint64(offset), uint64(size))
	if err != nil {
		return nil, err
	}
	if rec.Timestamp != c.time || int64(rec.TotalSize) != c.Size || int64(len(rec.Data)) != size {
		rec.Release()
		return nil, ErrChanged
	}
	return rec, nil
}
