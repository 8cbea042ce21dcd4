package driver

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"sync"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
)

// ReadSeeker opens a finished file. Distribution calls it for each HEAD and GET of a blob, even if
// its cache has the descriptor. A missing or damaged blob therefore gets 404, and the next push
// replaces it.
func (d *Driver) ReadSeeker(ctx context.Context, path string) (io.ReadSeekCloser, error) {
	if !storagedriver.PathRegexp.MatchString(path) {
		return nil, storagedriver.InvalidPathError{Path: path, DriverName: Name}
	}
	leave, err := d.files.begin(ctx, path)
	if err != nil {
		return nil, err
	}
	defer leave()
	f, err := d.files.open(ctx, path)
	if err == nil {
		err = d.files.keepFound(ctx, path, f.Info())
	}
	if err != nil {
		return nil, distributionError(path, err)
	}
	return &seeker{ctx: ctx, file: f}, nil
}

// seeker fetches no content before its first Read. It has a lock because http.ServeContent reads
// several ranges in a goroutine that can outlive an aborted request, and so its Close.
type seeker struct {
	ctx  context.Context
	file *driverfs.File

	mu       sync.Mutex
	offset   int64
	reader   io.ReadCloser // nil until the first Read after a Seek
	isClosed bool
}

func (s *seeker) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClosed {
		return 0, fs.ErrClosed
	}
	if s.reader == nil {
		s.reader = s.file.Reader(s.ctx, s.offset, -1)
	}
	n, err := s.reader.Read(p)
	s.offset += int64(n)
	return n, err
}

func (s *seeker) Seek(offset int64, whence int) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch whence {
	case io.SeekCurrent:
		offset += s.offset
	case io.SeekEnd:
		offset += s.file.Info().Size
	}
	if offset < 0 {
		return 0, fmt.Errorf("%s: cannot seek to the negative offset %d", s.file.Info().Path, offset)
	}
	if offset == s.offset {
		return offset, nil
	}
	s.offset = offset
	return offset, s.closeReader()
}

func (s *seeker) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isClosed = true
	return s.closeReader()
}

func (s *seeker) closeReader() error {
	reader := s.reader
	if reader == nil {
		return nil
	}
	s.reader = nil
	return reader.Close()
}
