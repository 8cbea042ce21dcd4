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
)

// Key names a record.
type Key [64]byte

// Time is a record's timestamp. The engine does not interpret it.
type Time = wire.Time

// Info describes a record.
type Info struct {
	Size      uint64 // the size of the record, in bytes
	Reserved  uint64 // opaque to the engine
	Timestamp Time
	UserFlags uint64
	Flags     uint64 // opaque to the engine; less than 1<<16
	Index     uint64 // opaque to the engine; less than 1<<48
}

// flagsAndIndex packs Flags and Index into their stored form.
func (i *Info) flagsAndIndex() uint64 { return i.Flags | i.Index<<indexShift }

func (i *Info) setFlagsAndIndex(v uint64) { i.Flags, i.Index = v&(1<<indexShift-1), v>>indexShift }

const indexShift = 16

// Errors of the engine, which are returned wrapped.
var (
	ErrNotFound = errors.New("no such record")
	// ErrCorrupt means that data on disk is damaged or missing.
	ErrCorrupt = errors.New("data is damaged on disk")
	// ErrNoSpace means that the file system is full. Reads and deletions still
	// work.
	ErrNoSpace = errors.New("no space left on the file system")
	// ErrReadOnly means that the store refuses changes, because it cannot guarantee their durability after a failed
	// write or sync. Reads still work. Restart the store when the disk works again.
	ErrReadOnly = errors.New("the store is read-only after a disk error")
	ErrClosed   = errors.New("store is closed")
)

// SyncMode says when a change is acknowledged.
type SyncMode int

const (
	// SyncAlways acknowledges a change once it is on stable storage. Concurrent
	// changes share a sync.
	SyncAlways SyncMode = iota
	// SyncInterval acknowledges changes immediately and syncs every
	// Options.SyncInterval.
	SyncInterval
	// SyncNone acknowledges changes immediately, and lets the engine decide when to sync.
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
	SyncInterval time.Duration // default 1 s
	SegmentSize  int64         // size of segments, in bytes; default: see setSizes
	// MinFree is the disk space, in bytes, that is reserved so that deletions, compaction and index writes still work
	// on a full disk. See setSizes for the default. The maximum is 1/16 of the file system.
	MinFree int64
	// MaxUnsynced is the maximum number of bytes that may be written but not yet synced. The default is 64 MiB.
	MaxUnsynced int64
	// AcceptLoss lets Open continue if files are missing or truncated and the affected records are unknown. Without
	// AcceptLoss, Open returns ErrLoss in that case.
	AcceptLoss bool
	// NoGaps makes Open return ErrLoss if durable frames are so corrupted that their keys are unknown. Without
	// NoGaps, such frames are logged and skipped, which leaves their records missing or stale.
	NoGaps bool
	// Used tells Open that the directory has contained a store before. Open then treats an empty directory as data
	// loss.
	Used bool
	// Starting is a context whose cancellation aborts Open. The next Open repeats the unfinished work. Default:
	// context.Background().
	Starting context.Context
	// Progress is called about once a second while Open reads the log. It receives the number of bytes read so far
	// and the total number of bytes to read.
	Progress func(done, total int64)
	// ReadOnly opens the segments read-only and disables compaction. The caller must not
	// make changes.
	ReadOnly bool
	// OnDamage is called once, in its own goroutine, when the index is found to be damaged. Reopening the store
	// rebuilds the index.
	OnDamage func()
	Logger   *slog.Logger
	FS       vfs.FS // default: the operating system's file system

	checkpointInterval time.Duration // how often the progress of a rebuild is saved; default 5 s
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
	if o.OnDamage == nil {
		o.OnDamage = func() {}
	}
	if o.FS == nil {
		o.FS = plainFS{vfs.Default}
	}
}

// DB is a log-structured key-value store in one directory. It is safe for concurrent use.
//
// Lock order: a key's lock, then mu. No file I/O happens under mu, except to start a new
// segment and close the previous one.
type DB struct {
	opt         Options
	dir         string
	lock        io.Closer
	diskReserve *diskReserve
	index       *index
	keys        [256]sync.Mutex // striped locks for the keys; see lockOf

	listing        sync.Mutex    // held while the list of segments is written
	compacting     chan struct{} // semaphore for compaction
	tombstones     tombstones
	building       bool        // Open is rebuilding the index
	resumed        bool        // the rebuild was started by an earlier Open
	checkpointed   time.Time   // when the rebuild was last saved
	skipped        bool        // the replay skipped unreadable parts of segments
	opened         atomic.Bool // Open has finished
	reportOnce     sync.Once   // ensures that reportDamage calls OnDamage only once
	skipUnreadable bool        // Open continues after read errors

	unsynced     *semaphore.Weighted
	syncRequests atomic.Int32          // the number of callers that are waiting for a sync
	syncDue      atomic.Bool           // a timer is running that will sync the changes with Change.Lazy
	failed       atomic.Pointer[error] // why the store is read-only
	closing      chan struct{}
	wg           sync.WaitGroup

	mu       sync.Mutex
	seq      uint64
	durable  uint64 // all frames up to this sequence number are on stable storage
	segments map[uint64]*segment
	missing  map[uint64]listEntry // segments whose files are missing
	removed  map[uint64]bool      // segments that compaction has removed
	lastID   uint64               // highest segment number known to be used
	waiting  int                  // the number of changes added to the index while it waits for disk space
	active   *segment
	live     map[uint64]int64 // live bytes by segment
	records  int64
	pending  []*Commit       // changes that wait for a sync, in log order
	newest   *Commit         // the last change in the log
	awaited  uint64          // sequence number of the last change without Change.Lazy
	overlay  map[Key]*Commit // for each key, its newest change, if that change is not in the index yet
	wake     chan struct{}   // wakes the syncer
	closed   bool
	lost     map[uint64]struct{} // segments with read errors during compaction
	copied   atomic.Int64        // bytes written by compaction
	freed    atomic.Int64        // the number of segments that compaction has freed
}

// Open opens or creates the store in a directory, and replays the part of the log that is
// not in the index.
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
		lost:       make(map[uint64]struct{}),
	}
	if err := s.recover(); err != nil {
		s.saveRebuild()
		_ = s.closeFiles()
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

// closeTimeout is the time limit for Close, so that an unresponsive disk cannot prevent the process from ending.
const closeTimeout = 8 * time.Second

// Close makes everything durable and closes the files. Snapshots must be closed first. Close gives up after
// closeTimeout. In that case, the next Open brings the index up to date.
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

// stop is like Close, but without a time limit.
func (s *DB) stop() error {
	s.wg.Wait()
	err := s.failure()
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), indexCloseTimeout)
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

// fail makes the store read-only. It is called after a failed write or sync, because the contents of the disk are
// then unknown.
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

// Change describes an update of a record.
type Change struct {
	Delete    bool // if set, the other fields are ignored
	Data      [][]byte
	Offset    uint64 // the offset in the record at which Data is written
	Size      uint64 // new size of the record, which is truncated or extended with zeros
	Reserved  uint64
	Timestamp Time
	UserFlags uint64
	Flags     uint64
	Index     uint64
	// Lazy means that the change is already durable elsewhere, so readers do not wait for its sync. A lazy change
	// is synced together with the next change that is not lazy, or after a second.
	Lazy bool
	// Cold marks data that is unlikely to be read soon. Such data is dropped from the page cache after its sync, so
	// that it does not evict data that is in use.
	Cold bool
	// UseReserve allows a small change to use the reserved disk space (Options.MinFree). Set it if the change belongs
	// to an operation whose purpose is to release disk space. If even the reserved space is not enough, the change
	// waits for compaction.
	UseReserve bool
	// Reclaim, together with UseReserve, lets a change use a larger part of the reserved disk space. Set it if the
	// change belongs to an operation that releases disk space immediately.
	Reclaim bool
}

// Commit is a change that has been appended to the log, and may not be durable yet.
type Commit struct {
	store   *DB
	key     Key
	old     *record
	record  *record // nil if the change is a deletion
	segment *segment
	pos     uint64 // start offset of the frame
	end     uint64 // end offset of the frame
	cost    int64
	seq     uint64
	void    bool // the frame changes no record
	written bool // the write of the frame has finished; guarded by DB.mu
	done    chan struct{}
	err     error
	now     bool // the change is acknowledged before it is durable
	lazy    bool // see Change.Lazy
	cold    bool // see Change.Cold
}

// Info describes the record after the change. It returns the zero Info after a deletion.
func (c *Commit) Info() Info {
	if c.record == nil {
		return Info{}
	}
	return c.record.info
}

// Position returns the location of the change: a file name relative to the
// store's directory, and an offset.
func (c *Commit) Position() (file string, offset uint64) {
	if c.record == nil {
		return "", 0
	}
	return c.store.position(c.record)
}

// Wait blocks until the change is acknowledged according to the SyncMode.
func (c *Commit) Wait(ctx context.Context) error {
	if c.now || c.done == nil {
		return nil
	}
	if c.lazy {
		defer c.store.requestSync()()
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// current returns the newest state of a key. If that state is not durable yet, current also returns the Commit that
// produced the state.
func (s *DB) current(key Key) (*record, *Commit, error) {
	s.mu.Lock()
	c := s.overlay[key]
	closed := s.closed
	s.mu.Unlock()
	if closed {
		return nil, nil, ErrClosed
	}
	if c != nil {
		return c.record, c, nil
	}
	r, err := s.index.get(key)
	return r, nil, err
}

// lockOf returns the striped lock for a key. It mixes several bytes of the key, because keys that are derived from
// each other may differ in only a few bytes.
func (s *DB) lockOf(key *Key) *sync.Mutex { return &s.keys[key[0]^key[1]^key[63]] }

// Get returns a record. It waits until the record's newest change is acknowledged according to the SyncMode, so that
// no caller sees changes that a crash would undo.
func (s *DB) Get(ctx context.Context, key Key) (*Snapshot, error) {
	return s.get(ctx, key, func(c *Commit) error {
		if c.lazy {
			return nil
		}
		return c.Wait(ctx)
	})
}

// get implements Get and Newest. If the newest change of the key is not durable yet, it calls the function that the
// caller passes.
func (s *DB) get(ctx context.Context, key Key, wait func(*Commit) error) (*Snapshot, error) {
	for range maxMoves {
		if err := ctx.Err(); err != nil {
			return nil, context.Cause(ctx)
		}
		r, c, err := s.current(key)
		if err != nil {
			return nil, err
		}
		if c != nil {
			if err := wait(c); err != nil {
				return nil, err
			}
		}
		if r == nil {
			return nil, ErrNotFound
		}
		if snap, ok := s.snapshot(key, r); ok {
			return snap, nil
		}
		// Compaction has moved the record in the meantime, so look up the record again.
	}
	return nil, errMoved
}

// Newest is like Get, but does not wait for the sync, so a crash may undo the state that
// it returns.
func (s *DB) Newest(ctx context.Context, key Key) (*Snapshot, error) {
	return s.get(ctx, key, func(*Commit) error { return nil })
}

// Recent is like Get, but never blocks. It uses only cached index entries, and the Snapshot reads only from the page
// cache. If the second result is false, the entry is not cached and the caller must use Get. If the second result is
// true and the Snapshot is nil, the record does not exist.
func (s *DB) Recent(key Key) (snap *Snapshot, known bool) {
	s.mu.Lock()
	c, closed := s.overlay[key], s.closed
	s.mu.Unlock()
	if closed || c != nil && !c.lazy {
		return nil, false
	}
	r, known := s.index.recent.peek(&key)
	if c != nil {
		r, known = c.record, true
	}
	if r == nil {
		return nil, known
	}
	if snap, known = s.snapshot(key, r); known {
		snap.cached = true
	}
	return snap, known
}

// maxMoves is the maximum number of attempts to read a record that compaction keeps moving. Compaction moves a record
// at most once in the time that it takes to write a segment.
const maxMoves = 100

var errMoved = fmt.Errorf("%w: an entry refers to a removed segment", errIndex)

// Update performs an atomic read-modify-write of a record. The function fn receives the newest state, which may not
// be durable yet, or nil if the record does not exist. The function returns the change to make, or nil for no
// change. It is called again if the change had to wait for disk space.
//
// When Update returns, the change is ordered before all later changes of the key; use Commit.Wait to wait for the
// acknowledgement. The caller must not modify the data until Update returns.
func (s *DB) Update(ctx context.Context, key Key, fn func(old *Snapshot) (*Change, error)) (*Commit, error) {
	for tries := 0; ; tries++ {
		freed := s.freed.Load()
		c, n, err := s.update(ctx, key, fn)
		n.freed = freed
		if n.files == 0 || !isNoSpace(err) || tries == maxRoomRetries || !s.makeRoom(ctx, n) {
			return c, err
		}
	}
}

// maxRoomRetries limits how often a change is retried on a full disk. A retry is needed when other changes have
// taken the space that compaction released for this change.
const maxRoomRetries = 100

// update is like Update, but does not wait for disk space.
func (s *DB) update(ctx context.Context, key Key, fn func(old *Snapshot) (*Change, error)) (c *Commit, n spaceRequest, err error) {
	lock := s.lockOf(&key)
	lock.Lock()
	defer lock.Unlock()
	var old *record
	var last *Commit
	var snap *Snapshot
	for tries := 0; ; tries++ {
		if err := ctx.Err(); err != nil {
			return nil, n, context.Cause(ctx)
		}
		if tries == maxMoves {
			return nil, n, errMoved
		}
		if old, last, err = s.current(key); err != nil {
			return nil, n, err
		}
		if old == nil {
			break
		}
		var ok bool
		if snap, ok = s.snapshot(key, old); ok {
			defer snap.Close()
			break
		}
	}
	change, err := fn(snap)
	if err != nil {
		return nil, n, err
	}
	if change == nil || change.Delete && old == nil {
		// There is nothing to write, but the state that fn has seen is not durable yet. Return the pending change
		// that produced this state, so that the caller waits for that change.
		if last != nil {
			return last, n, nil
		}
		return &Commit{store: s, key: key, record: old}, n, nil
	}
	f := frame{key: key, kind: kindPut, offset: change.Offset, info: Info{
		Size: change.Size, Reserved: change.Reserved, Timestamp: change.Timestamp, UserFlags: change.UserFlags, Flags: change.Flags, Index: change.Index,
	}}
	data := change.Data
	for _, d := range data {
		f.dataLen += uint64(len(d))
	}
	if f.dataLen > maxDataSize || change.Offset+f.dataLen < change.Offset {
		return nil, n, fmt.Errorf("a write of %d bytes at offset %d is too large", f.dataLen, change.Offset)
	}
	if change.Delete {
		f = frame{key: key, kind: kindDelete, reserve: reserveForDelete}
		data = nil
	} else if old != nil {
		f.keep, f.prev = min(old.info.Size, change.Size), tagOf(old.version)
		if change.Offset == old.info.Size && f.dataLen > 0 { // the change appends to the record
			from := mergeFrom(old.extents, old.info.Size, f.dataLen)
			if from < len(old.extents) {
				at := old.extents[from].at
				if more := old.info.Size - at; !change.UseReserve || more <= maxReserveMerge || s.diskReserve.missing() == 0 {
					tail := make([]byte, more)
					if err := snap.ReadAt(tail, int64(at)); err == nil { // merge only if the existing bytes are readable
						data = append([][]byte{tail}, data...)
						f.offset, f.dataLen = at, f.dataLen+more
					}
				}
			}
		}
	}
	if f.offset == 0 && f.dataLen >= f.keep { // the change overwrites all bytes of the previous version
		f.keep, f.prev = 0, 0
	}
	if change.UseReserve && !change.Delete && f.dataLen <= maxReserveWrite {
		f.reserve = reserveForRemoval
		if change.Reclaim {
			f.reserve = reserveForReclaim
		}
	}
	f.lazy, f.cold = change.Lazy, change.Cold
	c, err = s.append(ctx, old, &f, data)
	return c, spaceRequest{size: frameSize(f.dataLen), files: f.reserve}, err
}
