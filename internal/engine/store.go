package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

// Key names a record.
type Key [64]byte

// Time is a record's timestamp. The engine does not interpret it.
type Time = wire.Time

// Info describes a record.
type Info struct {
	Size uint64 // the size of the record, in bytes
	// Reserved is stored for the caller, and the engine does not interpret it. An Elliptics node
	// uses it for the size that a client has reserved for the record.
	Reserved  uint64
	Timestamp Time
	UserFlags uint64
	Flags     uint64 // stored for the caller; must be less than 1<<16
	// Index is stored for the caller, and the engine does not interpret it. A cluster uses it for
	// the Raft log index of the record's last change. It must be less than 1<<48.
	Index uint64
}

// flagsAndIndex packs Flags and Index into their stored form.
func (i *Info) flagsAndIndex() uint64 { return i.Flags | i.Index<<indexShift }

func (i *Info) setFlagsAndIndex(v uint64) { i.Flags, i.Index = v&(1<<indexShift-1), v>>indexShift }

const indexShift = 16

// Errors of the engine, which are returned wrapped.
var (
	ErrNotFound = errors.New("no such record")
	// ErrCorrupt means that data on disk is damaged, missing, or in a bad sector.
	ErrCorrupt = errors.New("data is damaged on disk")
	// ErrNoSpace means that the file system is full. Reads and deletions still work.
	ErrNoSpace = errors.New("no space left on the file system")
	// ErrReadOnly means that the store refuses changes, because it cannot guarantee their
	// durability after a failed write or sync. Reads still work. Restart the store when the disk
	// works again.
	ErrReadOnly = errors.New("the store is read-only after a disk error")
	ErrClosed   = errors.New("store is closed")
)

// SyncMode says when a change is acknowledged.
type SyncMode int

const (
	// SyncAlways acknowledges a change once it is on stable storage. Concurrent changes share a
	// sync.
	SyncAlways SyncMode = iota
	// SyncInterval acknowledges changes immediately and syncs every Options.SyncInterval.
	SyncInterval
	// SyncNone acknowledges changes immediately. It syncs only when the engine itself needs a sync,
	// and every 30 seconds to keep the index up to date.
	SyncNone
)

// ParseSyncMode parses the name of a sync mode: "always", "interval" or "none".
func ParseSyncMode(s string) (SyncMode, error) {
	switch s {
	case "always":
		return SyncAlways, nil
	case "interval":
		return SyncInterval, nil
	case "none":
		return SyncNone, nil
	}
	return 0, fmt.Errorf("unknown sync mode %q; expected always, interval or none", s)
}

// String returns the mode in the syntax of ParseSyncMode.
func (m SyncMode) String() string { return [...]string{"always", "interval", "none"}[m] }

// Options configure a store; the zero value of each field is its default.
type Options struct {
	Sync         SyncMode
	SyncInterval time.Duration // the time between syncs in the mode SyncInterval; default 1 s
	SegmentSize  int64         // size of segments, in bytes; default: see setSizes
	// MinFree is the disk space, in bytes, that is reserved so that deletions, compaction and index
	// writes still work on a full disk. See setSizes for the default. The maximum is 1/16 of the
	// file system.
	MinFree int64
	// Budget is roughly how many bytes the caller means to store, or 0 if only the file system
	// limits the store. A small budget lowers the defaults of SegmentSize and MinFree.
	Budget int64
	// MaxUnsynced is the maximum number of bytes that may be written but not yet synced. The
	// default is 64 MiB.
	MaxUnsynced int64
	// AcceptLoss lets Open continue if files are missing or truncated, and Open cannot tell which
	// records they held. Without AcceptLoss, Open returns ErrLoss in that case.
	AcceptLoss bool
	// NoGaps makes Open return ErrLoss if the log has a gap: frames that were durable, but are now
	// too damaged to tell their keys. By default, Open logs the gap and continues, so the affected
	// records are missing or stale.
	NoGaps bool
	// Used tells Open that the directory has contained a store before. Open then treats an empty
	// directory as data loss.
	Used bool
	// Starting is a context whose cancellation aborts Open. The next Open repeats the unfinished
	// work. Default: context.Background().
	Starting context.Context
	// Progress is called about once a second while Open reads the log. It receives the number of
	// bytes read so far and the total number of bytes to read.
	Progress func(done, total int64)
	// ReadOnly opens the segments read-only and disables compaction. The caller must not make
	// changes.
	ReadOnly bool
	// OnDamage is called once, in its own goroutine, when the index is found to be damaged.
	// Reopening the store rebuilds the index. It is not called if DB.Unlinked finds files.
	OnDamage func()
	// OnCorrupt is called for each record that compaction finds damaged. It must not block.
	OnCorrupt func(Key)
	// CanSalvage selects the records for which a read without checksums returns zeros in place of a
	// bad sector, instead of ErrCorrupt. The default selects all records.
	CanSalvage func(userFlags uint64) bool
	// Fence, if set, is called before each change of the directory, so it must be fast. Once it has
	// failed, it must keep failing. The store is then read-only, and even Close changes nothing.
	Fence func() error
	// Writes is notified of each change, which may not be durable yet. Stores can share it.
	Writes *loop.Signal
	Logger *slog.Logger
	FS     vfs.FS // default: the operating system's file system

	readDirect         readFunc      // reads without the page cache; default readDirect
	keepsIndex         bool          // the index stays in use even if it is damaged, because its rebuild has failed
	checkpointInterval time.Duration // how often the progress of a rebuild is saved; default 5 s
	closeFlushTimeout  time.Duration // how long Close waits for the index to be written; default indexCloseTimeout
}

func (o *Options) setDefaults() {
	def := func(v *int64, d int64) {
		if *v == 0 {
			*v = d
		}
	}
	if o.SyncInterval == 0 {
		o.SyncInterval = time.Second
	}
	if o.checkpointInterval == 0 {
		o.checkpointInterval = 5 * time.Second
	}
	if o.closeFlushTimeout == 0 {
		o.closeFlushTimeout = indexCloseTimeout
	}
	if o.readDirect == nil {
		o.readDirect = readDirect
	}
	def(&o.MaxUnsynced, 64<<20)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Starting == nil {
		o.Starting = context.Background()
	}
	if o.Progress == nil {
		o.Progress = func(int64, int64) {}
	}
	if o.Writes == nil {
		o.Writes = new(loop.Signal)
	}
	if o.OnDamage == nil {
		o.OnDamage = func() {}
	}
	if o.OnCorrupt == nil {
		o.OnCorrupt = func(Key) {}
	}
	if o.CanSalvage == nil {
		o.CanSalvage = func(uint64) bool { return true }
	}
	if o.FS == nil {
		o.FS = plainFS{systemFS()}
	}
}

// DB is a log-structured key-value store in one directory. It is safe for concurrent use.
//
// Lock order: a key's lock, then mu. The only file I/O under mu is to create a segment, and to
// allocate or release disk space.
type DB struct {
	opt         Options
	dir         string
	lock        io.Closer
	diskReserve *diskReserve
	index       *index
	keys        [256]sync.Mutex // striped locks for the keys; see lockOf

	listing        sync.Mutex    // held while the list of segments is written
	compacting     chan struct{} // a lock that allows only one compaction at a time
	tombstones     tombstones
	building       bool        // Open is rebuilding the index
	resumed        bool        // the rebuild was started by an earlier Open
	checkpointed   time.Time   // when the rebuild was last saved
	skipped        bool        // the replay skipped unreadable parts of segments
	opened         atomic.Bool // Open has finished
	reportOnce     sync.Once   // ensures that reportDamage calls OnDamage only once
	skipUnreadable bool        // Open continues after read errors
	incomplete     []string    // the segments in which Open has found a loss, with the offset of a gap
	holes          []string    // describes the holes that Open has found
	truncated      []*segment  // the segments with a fullSize, once Open has replayed the log
	lastHole       time.Time
	lastLoss       time.Time
	slowFailures   sync.Map // a set of readRange; see slowFailure

	unsynced     *semaphore.Weighted
	syncRequests atomic.Int32          // the number of callers that are waiting for a sync
	syncDue      atomic.Bool           // a timer is running that will sync the lazy changes (Change.Lazy)
	lazyOverdue  atomic.Bool           // the timer for lazy changes has expired, and no sync has started since
	failed       atomic.Pointer[error] // why the store is read-only
	closing      chan struct{}
	wg           sync.WaitGroup

	mu       sync.Mutex
	seq      uint64
	durable  uint64 // all frames up to this sequence number are on stable storage
	segments map[uint64]*segment
	missing  map[uint64]listEntry // segments whose files are missing
	removed  map[uint64]bool      // segments that compaction has removed
	lastID   uint64               // the highest segment number that is known to have been used
	// waiting counts the changes that were accepted since the index began to wait for disk space.
	// It is limited to maxWaiting.
	waiting int
	active  *segment
	live    map[uint64]int64 // live bytes by segment
	records int64
	pending []*Commit       // changes that wait for a sync, in log order
	newest  *Commit         // the last change in the log
	awaited uint64          // sequence number of the last change that needs a sync at once
	overlay map[Key]*Commit // the newest change of each key, until that change is in the index
	wake    chan struct{}   // wakes the syncer
	closed  bool
	kept    map[uint64]keptSegment
	copied  atomic.Int64 // bytes written by compaction
	// freed is incremented whenever compaction may have released disk space, which tells a change
	// that failed on a full disk to try again.
	freed atomic.Int64

	revisions   revisions   // the results of DB.Revision; guarded by mu
	lastChanges lastChanges // lets Iterate recognize stale index entries; guarded by mu
}

// Open opens or creates the store in a directory, and replays the part of the log that is not in
// the index.
func Open(dir string, opt Options) (*DB, error) {
	opt.setDefaults()
	opt.setSizes(dir)
	s := &DB{
		opt: opt, dir: dir,
		unsynced: semaphore.NewWeighted(opt.MaxUnsynced),
		closing:  make(chan struct{}),

		compacting: make(chan struct{}, 1),
		segments:   make(map[uint64]*segment),
		missing:    make(map[uint64]listEntry),
		removed:    make(map[uint64]bool),
		live:       make(map[uint64]int64),
		overlay:    make(map[Key]*Commit),
		wake:       make(chan struct{}, 1),
		kept:       make(map[uint64]keptSegment),
	}
	if opt.Fence != nil {
		s.opt.FS = fencedFS{opt.FS, s.checkFence}
	}
	if err := s.recover(); err != nil {
		s.saveRebuild()
		_ = s.closeFiles()
		if s.canKeepIndex(err) {
			opt.Logger.Error("cannot rebuild the damaged index, so it stays in use", "directory", dir, "error", err)
			opt.keepsIndex = true
			return Open(dir, opt)
		}
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	s.opened.Store(true)
	s.reportDamage(s.index)
	s.wg.Add(1)
	go s.syncer()
	if !opt.ReadOnly {
		s.wg.Add(1)
		go s.compactor()
	}
	return s, nil
}

// closeTimeout is the time limit for Close, so that an unresponsive disk cannot prevent the process
// from ending.
const closeTimeout = 8 * time.Second

// Close makes everything durable and closes the files. Snapshots must be closed first. Close gives
// up after closeTimeout. In that case, the next Open brings the index up to date.
func (s *DB) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	s.mu.Unlock()
	close(s.closing)
	if s.index.fsys.full() { // flushing would block on the full disk
		s.index.fsys.end(ErrClosed)
	}
	done := make(chan error, 1)
	go func() { done <- s.stop() }()
	select {
	case err := <-done:
		return err
	case <-time.After(closeTimeout):
		s.index.fsys.end(ErrClosed)
		return fmt.Errorf("cannot close the store in %s: the disk does not respond", s.dir)
	}
}

// stop does the work of Close: it waits for the background goroutines, saves the index and the list
// of segments, and closes the files. It may block on an unresponsive disk.
func (s *DB) stop() error {
	s.wg.Wait()
	_ = s.checkFence() // The error becomes the store's failure.
	err := s.failure()
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), s.opt.closeFlushTimeout)
		defer cancel()
		if e := s.index.flush(ctx); e != nil && !errors.Is(e, ErrClosed) {
			s.opt.Logger.Warn("cannot write the index; the next start completes it", "directory", s.dir, "error", e)
		}
		if e := s.writeList(); e != nil {
			s.opt.Logger.Warn("cannot write the list of segments", "directory", s.dir, "error", e)
		}
	}
	return errors.Join(err, s.closeFiles())
}

func (s *DB) closeFiles() (err error) {
	if s.index != nil {
		err = s.index.close()
	}
	for _, g := range s.segments {
		err = errors.Join(err, g.file.Close())
	}
	if s.lock != nil {
		err = errors.Join(err, s.lock.Close())
	}
	return err
}

// fail makes the store read-only. It is called when the contents of the disk are unknown, as after
// a failed sync, or a failed write that could not be rolled back.
func (s *DB) fail(err error) error {
	err = fmt.Errorf("%w: %w", ErrReadOnly, err)
	if s.failed.CompareAndSwap(nil, &err) {
		s.opt.Logger.Error("the store is now read-only after a disk error", "directory", s.dir, "error", err)
	}
	return *s.failed.Load()
}

func (s *DB) failure() error {
	if p := s.failed.Load(); p != nil {
		return *p
	}
	return nil
}
