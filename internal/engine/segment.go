package engine

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// segment is one file of the log.
type segment struct {
	id   uint64
	salt uint32 // the random seed of the checksums in frame headers; see frame.seal
	file vfs.File
	path string
	// identity tells file from another file at the same path. It is nil if it is unknown.
	identity os.FileInfo
	// cleanAt is the number of live bytes when the segment was last found to hold no deleted
	// content. Every later deletion lowers that number. It is guarded by DB.compacting.
	cleanAt int64

	// The fields below are guarded by DB.mu.
	end       uint64 // position of the next frame
	synced    uint64 // length that is known to be durable
	allocated uint64 // end of the preallocated space
	refs      int    // the number of readers that have pinned the segment
	retired   bool   // the file is removed when the last reader finishes
	listed    bool   // the segment is in listFile
	unlisted  bool   // the segment was removed from listFile, which happens before its file is removed
	// fullSize is the length before a truncation of the file, or 0. lostRecords is the number of
	// records that refer to the lost part.
	fullSize    uint64
	lostRecords int
}

// allocateStep is how much space is preallocated at once, so that a full disk is detected before a
// frame is written. The step is limited to 1/allocateShare of a segment, because preallocated space
// that is never used is wasted.
const (
	allocateStep  = 8 << 20
	allocateShare = 8
)

const segmentSuffix = ".seg"

func segmentName(id uint64, salt uint32) string {
	return fmt.Sprintf("%08d-%08x%s", id, salt, segmentSuffix)
}

func parseSegmentName(name string) (id uint64, salt uint32, ok bool) {
	digits, ok := strings.CutSuffix(name, segmentSuffix)
	number, hex, ok2 := strings.Cut(digits, "-")
	if !ok || !ok2 {
		return 0, 0, false
	}
	id, err := strconv.ParseUint(number, 10, 64)
	s, err2 := strconv.ParseUint(hex, 16, 32)
	return id, uint32(s), err == nil && err2 == nil && id > 0
}

const diskCategory = vfs.DiskWriteCategory("elliptics-segment")

func (s *DB) openSegment(id uint64, salt uint32) (*segment, error) {
	path := filepath.Join(s.dir, segmentName(id, salt))
	var file vfs.File
	var err error
	if s.opt.ReadOnly {
		file, err = s.opt.FS.Open(path)
	} else {
		file, err = s.opt.FS.OpenReadWrite(path, diskCategory)
	}
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		file.Close()
		return nil, err
	}
	return &segment{id: id, salt: salt, file: file, path: path, identity: identify(path), end: uint64(info.Size())}, nil
}

// newSegment durably creates the file of a segment.
func (s *DB) newSegment(id uint64) (*segment, error) {
	salt := max(rand.Uint32(), 1)
	path := filepath.Join(s.dir, segmentName(id, salt))
	file, err := s.opt.FS.Create(path, diskCategory)
	if err != nil {
		return nil, diskError(err)
	}
	if err := syncDir(s.opt.FS, s.dir); err != nil {
		file.Close()
		_ = s.opt.FS.Remove(path)
		return nil, diskError(err)
	}
	return &segment{id: id, salt: salt, file: file, path: path, identity: identify(path)}, nil
}

func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	if err := d.Sync(); err != nil {
		d.Close()
		return err
	}
	return d.Close()
}

// reserve assigns a position in the log to a frame of the given size. On a full disk, it makes room
// by removing diskReserve files, but stops once maxPlaceholders of these files are missing. DB.mu
// must be held.
func (s *DB) reserve(size uint64, maxPlaceholders int) (*segment, uint64, error) {
	if err := s.checkIndexRoom(maxPlaceholders > 0); err != nil {
		return nil, 0, err
	}
	g := s.active
	if g == nil || g.end > 0 && g.end+size > uint64(s.opt.SegmentSize) {
		var n *segment
		err := s.diskReserve.useUpTo(maxPlaceholders, func() (err error) {
			n, err = s.newSegment(s.nextID())
			return err
		})
		if err != nil {
			return nil, 0, diskError(err)
		}
		s.segments[n.id], s.active = n, n
		if g != nil {
			s.trim(g)
		}
		g = n
		s.wakeSyncer() // wake the syncer, so that the index is updated soon
	}
	if g.end+size > g.allocated {
		if err := s.allocate(g, size, maxPlaceholders); err != nil {
			return nil, 0, err
		}
	}
	pos := g.end
	g.end += size
	return g, pos, nil
}

// allocate preallocates space for a frame of the given size. If the disk has enough room, it
// preallocates space for later frames too.
//
// On a full disk, allocate removes diskReserve files, up to the given limit. It then allocates
// space for this frame only. Any extra space would go to the next write, which may not be allowed
// to use the reserve.
func (s *DB) allocate(g *segment, size uint64, files int) error {
	left := uint64(s.opt.SegmentSize) - min(g.end, uint64(s.opt.SegmentSize))
	step := max(size, min(allocateStep, uint64(s.opt.SegmentSize/allocateShare), left))
	if files > 0 || s.diskReserve.missing() > 0 {
		if spare, ok := s.diskReserve.available(files); ok && spare < int64(size) {
			return fmt.Errorf("%w: the remaining space is reserved for deletions", ErrNoSpace)
		}
		if spare, ok := s.diskReserve.available(0); ok && spare < int64(step) {
			step = size
		}
	}
	err := g.file.Preallocate(int64(g.end), int64(step))
	if isNoSpace(err) && files > 0 {
		step = size
		err = s.diskReserve.useUpTo(files, func() error { return g.file.Preallocate(int64(g.end), int64(size)) })
	}
	if isNoSpace(err) { // fail now, instead of running out of space in the middle of the frame
		return diskError(err)
	}
	// Any other error means that preallocation is not supported. Continue without it; if the disk
	// is full, the write itself will fail.
	if err != nil {
		step = size
	}
	g.allocated = g.end + step
	return nil
}

// trim frees the unused preallocated space of a segment once the segment is durable and receives no
// more frames. This matters on small disks. DB.mu must be held.
func (s *DB) trim(g *segment) {
	if g != s.active && g.synced == g.end && g.allocated > g.end && s.checkFence() == nil {
		g.allocated = g.end
		trim(g.file)
	}
}

// maxWaiting limits how many changes the store accepts while the index is waiting for disk space.
// Only changes that may use the reserved space, such as deletions and compaction, are accepted
// then.
const maxWaiting = 10_000

// checkIndexRoom returns an error while the index is waiting for disk space, because further
// changes would accumulate in memory. As an exception, it accepts up to maxWaiting changes for
// which urgent is true. A change is urgent if it may use the reserved disk space. DB.mu must be
// held.
func (s *DB) checkIndexRoom(urgent bool) error {
	if !s.index.fsys.full() {
		s.waiting = 0
		return nil
	}
	if urgent && s.waiting < maxWaiting {
		s.waiting++
		return nil
	}
	return fmt.Errorf("%w, not even for the index", ErrNoSpace)
}

// scratch is a pool of buffers in which small frames are assembled, so that each frame is written
// with a single call.
var scratch = sync.Pool{New: func() any { b := make([]byte, 0, 128<<10); return &b }}

// writePiece is the maximum size of a single write to a segment, in bytes. Larger writes make Linux
// allocate huge pages in the page cache. That is slow in a virtual machine, which may first have to
// get the memory back from its host. In measurements, writes of 4 MiB had half the throughput, and
// delayed other writers of the file.
//
// Writes are also aligned to multiples of writePiece, because a write that ends within a page takes
// twice the CPU time.
const writePiece = 128 << 10

// writebackPiece is how many bytes of a large frame go to the disk while the rest is still being
// written. Otherwise, the disk would be idle until the sync, in each request of a chunked push.
const writebackPiece = 4 * writePiece

// write writes a frame to the segment. A large frame is written in pieces, and each piece is
// checksummed while it is in the CPU cache. The header depends on these checksums, so it is written
// last. This order is safe, because no reader accesses a frame before the frame is complete.
func (g *segment) write(pos uint64, f *frame, data [][]byte) error {
	size := frameSize(f.dataLen)
	at := headerSize + tableSize(f.dataLen) // offset of the data in the frame
	if size <= writePiece {
		b := scratch.Get().(*[]byte)
		defer scratch.Put(b)
		whole := append((*b)[:0], make([]byte, at)...)
		t := table{sums: whole[headerSize:headerSize]}
		for _, d := range data {
			whole = append(whole, d...)
			t.add(d)
		}
		t.end()
		f.seal(whole[:at], g.salt)
		_, err := g.file.WriteAt(whole, int64(pos))
		return err
	}
	head := make([]byte, at)
	t := table{sums: head[headerSize:headerSize]}
	from := int64(pos + at) // file offset of the next piece
	to := from
	var piece [][]byte
	flush := func() error {
		err := writeParts(g.file, piece, from)
		for _, p := range piece { // checksum after the write, which has loaded the piece into the CPU cache
			t.add(p)
		}
		piece, from = piece[:0], to
		return err
	}
	for _, d := range data {
		for len(d) > 0 {
			n := min(int64(len(d)), writePiece-to%writePiece)
			piece, d = append(piece, d[:n]), d[n:]
			to += n
			if to%writePiece > 0 {
				continue
			}
			if err := flush(); err != nil {
				return err
			}
			if to%writebackPiece == 0 && to-writebackPiece >= int64(pos+at) {
				startWriteback(g.file, to-writebackPiece, writebackPiece)
			}
		}
	}
	if err := flush(); err != nil {
		return err
	}
	t.end()
	f.seal(head, g.salt)
	_, err := g.file.WriteAt(head, int64(pos))
	return err
}

// writeEach writes the given buffers consecutively, starting at pos, with one call for each buffer.
func writeEach(f vfs.File, parts [][]byte, pos int64) error {
	for _, p := range parts {
		if _, err := f.WriteAt(p, pos); err != nil {
			return err
		}
		pos += int64(len(p))
	}
	return nil
}

// sync makes all data that was written to the segment durable.
func (g *segment) sync() error { return uninterrupted(g.file.SyncData) }

// void overwrites the frame at pos with a void frame, which readers skip.
func (g *segment) void(pos uint64, f frame) error {
	f.kind = kindVoid
	head := make([]byte, headerSize)
	f.seal(head, g.salt)
	_, err := g.file.WriteAt(head, int64(pos))
	return err
}

// pin prevents the removal of a record's segments. It returns false if compaction has already
// removed one of these segments. In that case, the index has the record's new location. If a
// segment is missing for another reason, pin succeeds, and reading from that segment fails later.
func (s *DB) pin(r *record) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range r.extents {
		if e.segment != 0 && s.removed[e.segment] {
			return false
		}
	}
	for _, e := range r.extents {
		if g := s.segments[e.segment]; g != nil {
			g.refs++
		}
	}
	return true
}

func (s *DB) unpin(r *record) {
	s.mu.Lock()
	used := make([]*segment, 0, len(r.extents))
	for _, e := range r.extents {
		if g := s.segments[e.segment]; g != nil {
			used = append(used, g)
		}
	}
	s.mu.Unlock()
	s.release(used)
}

// release drops one reference to each segment, and removes retired segments that have no readers
// left.
func (s *DB) release(used []*segment) {
	var remove []*segment
	s.mu.Lock()
	for _, g := range used {
		g.refs--
		if g.refs == 0 && g.retired {
			s.removed[g.id] = true
			delete(s.segments, g.id)
			remove = append(remove, g)
		}
	}
	s.mu.Unlock()
	for _, g := range remove {
		s.removeFile(g)
	}
}

// retire removes a segment once it has no readers. It updates listFile first, because otherwise an
// Open without the index would report the segment as lost.
func (s *DB) retire(g *segment) error {
	s.mu.Lock()
	g.unlisted = true
	s.mu.Unlock()
	if err := s.writeList(); err != nil {
		s.mu.Lock()
		g.unlisted = false
		s.mu.Unlock()
		return err
	}
	s.mu.Lock()
	g.retired = true
	now := g.refs == 0
	if now {
		s.removed[g.id] = true
		delete(s.segments, g.id)
	}
	delete(s.live, g.id)
	delete(s.kept, g.id)
	s.mu.Unlock()
	if now {
		s.removeFile(g)
	}
	return nil
}

// removeFile removes the file of a segment. If that fails, the next Open finds the segment again.
func (s *DB) removeFile(g *segment) {
	g.file.Close()
	if err := s.opt.FS.Remove(g.path); err != nil {
		s.opt.Logger.Warn("cannot remove an unused segment", "file", g.path, "error", err)
	}
}
