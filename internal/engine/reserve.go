package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/semaphore"
)

// diskReserve is disk space (and inodes) set aside in preallocated files. It keeps three things
// working on a full disk: index writes, compaction, and operations that release space, such as
// deletions. The files are removed one by one when their space is needed, and are recreated when
// the disk has room.
type diskReserve struct {
	fs       vfs.FS
	dir      string
	log      *slog.Logger
	fileSize int64 // the intended size of each reserve file, in bytes; 0 if there is no reserve
	existed  bool  // an earlier run had created reserve files

	refilling *semaphore.Weighted // allows only one refill at a time

	mu        sync.Mutex
	allocated [reserveFiles]int64 // the space that each reserve file currently occupies, in bytes
	// unfinished is the size of the file that refill is writing, in bytes. That file cannot be
	// released, so it is not in allocated yet.
	unfinished int64
}

const (
	reserveFiles = 8
	// ReservePrefix is the prefix of the names of the reserve files.
	ReservePrefix = "reserve-"

	// On a full disk, a change makes room by removing reserve files. Each constant below is the
	// limit for one kind of change: once that many files are gone in total, such a change may
	// remove no more.
	//
	// Changes that release space sooner have higher limits, so that the others cannot starve them.
	// Compaction may remove all files, because no space is released without it.
	reserveForRemoval = 2            // Change.UseReserve: a write for a deletion that can be undone
	reserveForReclaim = 3            // Change.Reclaim: a write for a permanent deletion
	reserveForDelete  = 4            // Change.Delete: removal of records
	reserveForTables  = 5            // the start of a compaction of the index
	reserveForStore   = reserveFiles // segment compaction, index writes, and the list of segments

	// maxReserveWrite is the largest write that may use the disk reserve, in bytes.
	maxReserveWrite = 1 << 20
	// maxReserveMerge limits how many existing bytes an append may rewrite to merge small extents,
	// which takes extra space. It applies only to an append with Change.UseReserve, while the
	// reserve is partly used up. Such an append skips a larger merge.
	maxReserveMerge = 64 << 10
	// maxReserveShare limits the reserve to 1/16 of the file system.
	maxReserveShare = 16
)

// These constants determine the default sizes of segments and of the reserved disk space
// (diskReserve). Half of the reserved space is for the engine itself. That half has room for the
// live data of a segment during compaction, and for the tables that the index writes in the
// meantime (see indexSizes).
const (
	minSegment      = 32 << 20
	maxSegment      = 256 << 20
	segmentShare    = 2048 // a segment is 1/2048 of the file system
	reserveSegments = 4    // size of the reserve, in segments

	budgetShare      = 16 // a segment is at most 1/16 of Options.Budget
	minBudgetSegment = 8 << 20
)

// maxDefaultReserve limits the default of Options.MinFree, in bytes.
var maxDefaultReserve int64 = reserveSegments * maxSegment

// LimitReserveInTests lowers the default of Options.MinFree to 8 MiB for the whole process. Without
// it, tests that run dozens of nodes at once would reserve more than 10 GB of a large disk. Only
// TestMain may call it.
func LimitReserveInTests() { maxDefaultReserve = 8 << 20 }

// setSizes sets the defaults of SegmentSize and MinFree (the reserve). A segment is 1/2048 of the
// file system, but between 32 and 256 MiB. The reserve is as large as four segments.
//
// Both sizes shrink on a small file system: the reserve is at most 1/16 of the file system, and a
// segment is at most 1/128 of it. A segment is never smaller than 256 KiB.
//
// Options.Budget shrinks both sizes too, but never below what an existing segment needs, because
// the reserve must have room for the compaction of that segment.
func (o *Options) setSizes(dir string) {
	total := diskSize(o.FS, dir)
	segment := min(max(minSegment, total/segmentShare), maxSegment)
	if o.Budget > 0 {
		segment = min(segment, max(o.Budget/budgetShare, minBudgetSegment, largestSegment(o.FS, dir)))
	}
	reserve := reserveSegments * segment
	if total > 0 {
		reserve = min(reserve, total/maxReserveShare)
		segment = max(min(segment, total/maxReserveShare/reserveFiles), 256<<10)
	}
	if o.MinFree == 0 {
		o.MinFree = min(reserve, maxDefaultReserve)
	}
	if o.SegmentSize == 0 {
		o.SegmentSize = segment
	}
}

// largestSegment returns the size in bytes of the largest segment in a directory that may not exist
// yet. It ignores errors, because Open reports them when it reads the segments.
func largestSegment(fs vfs.FS, dir string) (size int64) {
	names, _ := fs.List(dir)
	for _, name := range names {
		if _, _, ok := parseSegmentName(name); !ok {
			continue
		}
		if info, err := fs.Stat(filepath.Join(dir, name)); err == nil {
			size = max(size, info.Size())
		}
	}
	return size
}

// diskSize returns the size of the file system for a directory that may not exist yet. It returns 0
// if the size is unknown.
func diskSize(fs vfs.FS, dir string) int64 {
	for {
		if du, err := fs.GetDiskUsage(dir); err == nil {
			return int64(min(du.TotalBytes, 1<<62))
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return 0
		}
		dir = parent
	}
}

func newDiskReserve(fs vfs.FS, dir string, want int64, log *slog.Logger) *diskReserve {
	if total := diskSize(fs, dir); total > 0 {
		want = min(want, total/maxReserveShare)
	}
	a := &diskReserve{fs: fs, dir: dir, log: log, fileSize: want / reserveFiles &^ 4095, refilling: semaphore.NewWeighted(1)}
	names, err := fs.List(dir)
	if err != nil {
		return a
	}
	empty := 0
	for i := range a.allocated { // take over the reserve files that an earlier run has created
		if !slices.Contains(names, filepath.Base(a.path(i))) {
			continue
		}
		a.existed = true
		info, err := fs.Stat(a.path(i))
		if err != nil {
			continue
		}
		a.allocated[i] = bytesOnDisk(info, a.fileSize)
		if a.allocated[i] == 0 {
			empty++
			_ = fs.Remove(a.path(i))
		}
	}
	if empty > 0 {
		log.Info("recreating the reserve files, which occupy no disk space; the directory was copied, or the file system cannot preallocate", "directory", dir, "files", empty)
	}
	return a
}

// HasRoom reports whether the file system has room for n bytes without using the reserve.
func (s *DB) HasRoom(n int64) bool {
	du, err := s.opt.FS.GetDiskUsage(s.dir)
	return err != nil || du.AvailBytes > uint64(n+allocateStep)
}

func (r *diskReserve) path(i int) string { return filepath.Join(r.dir, fmt.Sprint(ReservePrefix, i+1)) }

// exists reports whether an earlier run of the store had created reserve files.
func (r *diskReserve) exists() bool { return r.existed }

// missing returns the number of bytes by which the reserve is currently below its full size.
func (r *diskReserve) missing() (n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, held := range r.allocated {
		n += max(0, r.fileSize-held)
	}
	return n
}

// available returns how many bytes a change may write if it may use the given number of reserve
// files. The second result is false if the file system does not report its free space.
func (r *diskReserve) available(files int) (n int64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	du, err := r.fs.GetDiskUsage(r.dir)
	if err != nil {
		return 0, false
	}
	n = int64(min(du.AvailBytes, 1<<62)) + r.unfinished - int64(reserveFiles-files)*r.fileSize
	for _, held := range r.allocated {
		n += held
	}
	return n, true
}

// releaseFile removes one reserve file. It returns false if none is left.
func (r *diskReserve) releaseFile() bool { return r.releaseUpTo(reserveFiles) }

// releaseUpTo removes one reserve file, unless the number of missing files has already reached the
// given limit. It reports whether it has removed a file.
func (r *diskReserve) releaseUpTo(files int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	gone := 0
	for _, held := range r.allocated {
		if held == 0 {
			gone++
		}
	}
	for i := range r.allocated {
		if r.allocated[i] == 0 || gone >= files {
			continue
		}
		r.allocated[i] = 0
		gone++
		if r.fs.Remove(r.path(i)) == nil {
			return true
		}
	}
	return false
}

// use runs the callback. Each time the callback fails because the disk is full, use removes one
// reserve file and retries, until no file is left.
func (r *diskReserve) use(do func() error) error { return r.useUpTo(reserveFiles, do) }

// useUpTo is like diskReserve.use, but stops retrying once the given number of reserve files are
// missing. Files that earlier calls have removed count toward that number.
func (r *diskReserve) useUpTo(files int, do func() error) error {
	for {
		err := do()
		if !isNoSpace(err) || !r.releaseUpTo(files) {
			return err
		}
	}
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, ErrNoSpace) || isWindowsDiskFull(err)
}

func isNotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// diskError wraps an error with ErrNoSpace if the error was caused by a full disk.
func diskError(err error) error {
	if isNoSpace(err) && !errors.Is(err, ErrNoSpace) {
		return errors.Join(ErrNoSpace, err)
	}
	return err
}
