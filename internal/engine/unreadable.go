package engine

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// errBadSector means that a read keeps failing, although other reads of the disk succeed.
var errBadSector = fmt.Errorf("%w: a sector is unreadable: %w", ErrCorrupt, syscall.EIO)

const (
	// rereads is how often a failed read is repeated before it counts as damage. A disk that fails
	// a third of its reads at random then causes one false verdict in 170,000 reads.
	rereads = 10
	// probedSegments limits the segments in which probeDisk looks for a readable sector.
	probedSegments = 3
)

// classify takes the error of a call of read. After an I/O error, it repeats that call, and returns
// errBadSector if it keeps failing. The attempts alternate with probes of the disk, so that neither
// the beginning nor the end of an outage looks like a bad sector.
func (s *DB) classify(err error, read func() error) error {
	var waited time.Duration
	for attempt := 0; errors.Is(err, syscall.EIO) && s.isDiskReadable(); attempt++ {
		if attempt == rereads || waited >= slowFailure {
			return errBadSector
		}
		began := time.Now()
		err = read()
		waited += time.Since(began)
	}
	return err
}

// isDiskReadable reports whether a read that bypasses the page cache succeeds in any segment.
func (s *DB) isDiskReadable() bool {
	return s.probeDisk(func(g *segment, pos int64) bool {
		return evictPage(g.file, pos) && readFull(g, make([]byte, 1), uint64(pos)) == nil
	})
}

// probeDisk reports whether isReadable holds for any of a few synced places.
func (s *DB) probeDisk(isReadable func(g *segment, pos int64) bool) bool {
	if !s.opened.Load() { // Open changes the segments without the lock.
		return false
	}
	var probed []*segment
	var sizes []int64
	s.mu.Lock()
	for _, g := range s.segments {
		// A file system may keep a smaller file in its metadata, which has a cache of its own.
		if g.synced > badBlock && len(probed) < probedSegments {
			g.refs++
			probed = append(probed, g)
			sizes = append(sizes, int64(g.synced))
		}
	}
	s.mu.Unlock()
	defer s.release(probed)
	for i, g := range probed {
		for _, pos := range []int64{0, sizes[i] / 2, sizes[i] - 1} {
			if isReadable(g, pos) {
				return true
			}
		}
	}
	return false
}

// A hard disk can take longer to give up on a sector than a request waits, and serves nothing else
// meanwhile. A read that took slowFailure to fail is therefore not repeated for slowFailurePause.
const (
	slowFailure      = 3 * time.Second
	slowFailurePause = 10 * time.Minute
)

// readRange identifies a read of a segment.
type readRange struct {
	segment, pos uint64
	length       int
}

// read is like readFull, but recognizes a bad sector.
func (s *DB) read(g *segment, b []byte, pos uint64) error {
	r := readRange{g.id, pos, len(b)}
	if _, hasFailed := s.slowFailures.Load(r); hasFailed {
		return errBadSector
	}
	err := readFull(g, b, pos)
	if err == nil {
		return nil
	}
	began := time.Now()
	err = s.classify(err, func() error { return readFull(g, b, pos) })
	if errors.Is(err, errBadSector) && time.Since(began) >= slowFailure {
		s.slowFailures.Store(r, nil)
		time.AfterFunc(slowFailurePause, func() { s.slowFailures.Delete(r) })
	}
	return err
}

// salvage reads one sector at a time, and fills the unreadable ones with zeros.
func (s *DB) salvage(g *segment, b []byte, pos uint64) error {
	for len(b) > 0 {
		n := min(uint64(len(b)), badBlock-pos%badBlock)
		err := s.read(g, b[:n], pos)
		if errors.Is(err, ErrCorrupt) {
			clear(b[:n])
		} else if err != nil {
			return err
		}
		b, pos = b[n:], pos+n
	}
	return nil
}

// eachHeader calls f for each frame of a segment. It fails with errBadSector if one hides a header.
func (s *DB) eachHeader(g *segment, f func(*frame) error) error {
	end, unread, err := s.eachFrame(g, 0, nil, func(fr *frame, _ uint64) error { return f(fr) })
	if !unread {
		return err
	}
	verdict := s.classify(err, func() error {
		_, _, err := s.eachFrame(g, end, nil, func(*frame, uint64) error { return nil })
		return err
	})
	if errors.Is(verdict, errBadSector) {
		return fmt.Errorf("%s after byte %d: %w", g.path, end, errBadSector)
	}
	return err
}

// watchedFS reports the bad sectors of the files that it opens for reading.
type watchedFS struct {
	vfs.FS
	store       *DB
	onBadSector func(path string, err error)
}

func (fsys watchedFS) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := fsys.FS.Open(path, opts...)
	if err != nil {
		return nil, err
	}
	return &watchedFile{file, fsys, path}, nil
}

type watchedFile struct {
	vfs.File
	fsys watchedFS
	path string
}

// ReadAt never returns ErrCorrupt, because an unreadable index says nothing about the records.
func (f *watchedFile) ReadAt(p []byte, off int64) (n int, err error) {
	read := func() error {
		n, err = f.File.ReadAt(p, off)
		return err
	}
	verdict := f.fsys.store.classify(read(), read)
	if errors.Is(verdict, errBadSector) {
		f.fsys.onBadSector(f.path, err)
	}
	return n, err
}
