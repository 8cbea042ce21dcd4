package engine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"golang.org/x/time/rate"
)

// index is the pebble database with the locations of records. Its memory use does not depend on the
// number of records, and its errors never end the process.
type index struct {
	db      database
	recent  recentRecords
	fsys    *indexFS
	limiter memtableLimiter
	damaged atomic.Bool // the index is marked for a rebuild at the next start
}

// Each index key starts with one of these bytes.
const (
	keyRecord   = 'r' // followed by a record's key; the value is the encoded record
	keySegment  = 's' // followed by a big-endian segment number; the value is the segment's live bytes
	keyPosition = 'p' // the value is the log position up to which the index is complete
	keyRecords  = 'n' // the value is the number of records
	keySources  = 'b' // the value lists the segments from which an unfinished rebuild reads; see DB.sources
)

// The directories of the index. A rebuilt index replaces the old index only when it is complete.
const (
	indexDir    = "index"
	indexNewDir = "index-new"
	indexOldDir = "index-old"
)

// indexCache is the size of the block cache, in bytes. The cache has room for the Bloom filters of
// about ten million records. Without cached filters, looking up a missing key would need disk
// reads.
const indexCache = 32 << 20

// openIndex opens or creates the pebble database in the given subdirectory of the store.
func (s *DB) openIndex(name string, create bool) (*index, error) {
	log := s.opt.Logger
	x := new(index)
	var once sync.Once
	onDamage := func(path string, why error) {
		once.Do(func() {
			x.fsys.noCompactions.Store(true)
			s.markDamaged(path, why)
			x.damaged.Store(true)
			s.reportDamage(x)
		})
	}
	h := newIndexFS(watchedFS{s.opt.FS, s, onDamage}, s.dir, s.diskReserve, log, s.indexFailed)
	h.starting.Store(true)
	x.fsys = h
	cache := pebble.NewCache(indexCache)
	defer cache.Unref()
	opt := &pebble.Options{
		FS:                          h,
		Cache:                       cache,
		DisableWAL:                  true, // the segments serve as the write-ahead log
		MemTableStopWritesThreshold: 4,
		// Use a threshold so high that pebble never stalls writes to let its compactions catch up.
		// Such a stall could deadlock on a full disk: the compaction waits for space, only deleting
		// records releases space, and deleting a record needs a write to the index.
		L0StopWritesThreshold: 1 << 20,
		MaxOpenFiles:          1000, // keys are random, so lookups hit every table; keep many of them open
		// Let several tables accumulate in level 0 before compacting it. Keys are random, so each
		// such compaction rewrites the whole next level of the LSM tree.
		L0CompactionThreshold:      4,
		Logger:                     pebbleLogger{log, h},
		FormatMajorVersion:         pebble.FormatValueSeparation, // earlier releases cannot open a newer format
		CompactionConcurrencyRange: func() (int, int) { return 1, 1 },
		ErrorIfNotExists:           !create,
		ErrorIfExists:              create,
	}
	// This is the default scheduler without its ticker, which looks ten times a second for a change
	// of CompactionConcurrencyRange. That range is constant here.
	opt.Experimental.CompactionScheduler = pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()
	indexSizes(opt, s.diskReserve.fileSize*reserveFiles)
	// Limit the rate of log messages, because pebble retries a failed operation without a pause.
	failures := rate.Sometimes{First: 20, Interval: 10 * time.Second}
	opt.EventListener = &pebble.EventListener{
		CompactionBegin: func(pebble.CompactionInfo) { h.compactionAdmitted.Store(false) },
		DataCorruption:  func(info pebble.DataCorruptionInfo) { onDamage(info.Path, info.Details) },
		BackgroundError: func(err error) {
			if !errors.Is(err, errNoIndexRoom) {
				failures.Do(func() { log.Error("index: "+err.Error(), "directory", s.dir) })
			}
		},
	}
	for i := range opt.Levels {
		opt.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	h.opening.Store(true)
	defer h.opening.Store(false)
	err := guard(func() error {
		db, err := pebble.Open(filepath.Join(s.dir, name), opt)
		x.db = pebbleDB{db}
		return err
	})
	if err != nil {
		h.end(ErrClosed)
		return nil, err
	}
	return x, nil
}

// indexSizes scales pebble's memtable and tables to the disk reserve, which is "reserve" bytes. On
// a full disk, the files that the index writes must fit into the reserve. The memtable is about
// 1/16 of the reserve. A table is only about 1/64 of it, because a compaction rewrites about ten
// tables at once.
func indexSizes(opt *pebble.Options, reserve int64) {
	fit := func(share, least, most int64) int64 { return min(max(reserve/share, least), most) }
	opt.MemTableSize = uint64(fit(16, 256<<10, 4<<20))
	opt.LBaseMaxBytes = fit(16, 256<<10, 64<<20)
	for i := range opt.TargetFileSizes {
		opt.TargetFileSizes[i] = fit(64, 64<<10, 2<<20<<i)
	}
}

// guard runs "do", and converts a panic in it into an error. Wrap calls into pebble in guard. Do
// not rename guard: pebbleLogger.Fatalf looks for this name on the stack to find out whether a
// panic will be caught.
func guard(do func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errIndex, p)
		}
	}()
	return do()
}

// errIndex means that some records cannot be found until the next start rebuilds the index. Unlike
// ErrCorrupt, it does not mean that data is lost.
var errIndex = errors.New("the index is damaged; the next start rebuilds it")

// damagedMark is the name of a marker file whose presence makes the next Open rebuild the index.
const damagedMark = "index-damaged"

// markDamaged schedules a rebuild of the index for the next start. It must not use the index,
// because pebble may call it while holding pebble's own locks.
func (s *DB) markDamaged(path string, why error) {
	s.opt.Logger.Error("the index is damaged: some records cannot be found until the next start, which rebuilds it", "file", path, "error", why)
	err := s.diskReserve.use(func() error {
		f, err := s.opt.FS.Create(filepath.Join(s.dir, damagedMark), diskCategory)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close(), syncDir(s.opt.FS, s.dir))
	})
	if err != nil {
		s.opt.Logger.Error("cannot mark the index as damaged; remove the directory index before the next start", "directory", s.dir, "error", err)
	}
}

// reportDamage calls Options.OnDamage, at most once, if the index is damaged. It does nothing while
// Open is running. Open calls it at the end, to report any damage found until then.
func (s *DB) reportDamage(x *index) {
	if s.opened.Load() && x.damaged.Load() && !s.opt.keepsIndex {
		s.reportOnce.Do(func() { go s.requestReopening() })
	}
}

// HasDamagedIndex reports whether a read has found damage in the index.
func (s *DB) HasDamagedIndex() bool { return s.index.damaged.Load() }

// shrinks reports whether the index is about to release disk space, because pebble is compacting or
// has obsolete tables to delete. A compaction that is itself waiting for disk space does not count.
// If pebble panics, shrinks returns false, so that the caller does not wait for space.
func (x *index) shrinks() (shrinks bool) {
	blocked := x.fsys.delayed.Load() > 0 && !x.fsys.hasCompactionRoom()
	err := guard(func() error {
		shrinks = !blocked && x.db.compacting() || x.db.hasObsoleteTables()
		return nil
	})
	return err == nil && shrinks
}

// indexCloseTimeout is the timeout for flushing the index when the store is closed or Open fails.
// Closing the pebble database afterwards has a separate timeout of the same length.
const indexCloseTimeout = 3 * time.Second

// close closes the pebble database. If that times out, it stops pebble's writes to the disk
// (indexFS.detach) and abandons pebble's goroutines.
func (x *index) close() error {
	if x.fsys.full() || x.fsys.delayed.Load() > 0 || x.fsys.noCompactions.Load() || x.fsys.detached() != nil {
		x.fsys.end(ErrClosed)
	}
	done := make(chan error, 1)
	go func() { done <- guard(func() error { return x.db.Close() }) }()
	for range 2 {
		select {
		case err := <-done:
			x.fsys.end(ErrClosed)
			return err
		case <-time.After(indexCloseTimeout / 2):
			x.fsys.end(ErrClosed)
		}
	}
	return fmt.Errorf("%w: closing the index failed", errIndex)
}

// flush makes the index durable. On a full disk, flush waits until there is disk space.
func (x *index) flush(ctx context.Context) error {
	var done <-chan struct{}
	err := guard(func() (err error) {
		done, err = x.db.AsyncFlush()
		return err
	})
	if err != nil {
		return err
	}
	select {
	case <-done:
		return x.fsys.detached()
	case <-x.fsys.detachedCh:
		return x.fsys.detached()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func recordKey(key Key) []byte {
	return append([]byte{keyRecord}, key[:]...)
}

// get returns the index entry of a key, or nil if the key does not exist.
func (x *index) get(key Key) (*record, error) {
	return x.recent.get(key, func() (*record, error) { return x.read(key) })
}

// read looks up a key in the database, bypassing the cache. It uses an iterator, because pebble's
// Get ignores the Bloom filters of the lowest level, where most records are. With Get, looking up a
// missing key would cost a disk read, and every creation of a record makes such a lookup.
func (x *index) read(key Key) (r *record, err error) {
	err = guard(func() error {
		it, err := x.db.newIter(context.Background(), &pebble.IterOptions{UseL6Filters: true})
		if err != nil {
			return indexError(err)
		}
		if it.SeekPrefixGE(recordKey(key)) {
			r, err = decodeRecord(it.Value())
		}
		return errors.Join(err, indexError(it.Close()))
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// view calls f with the value of a key, if the key exists.
func (x *index) view(key []byte, f func(value []byte) error) error {
	return guard(func() error {
		v, closer, err := x.db.Get(key)
		if errors.Is(err, pebble.ErrNotFound) {
			return nil
		}
		if err != nil {
			return indexError(err)
		}
		return errors.Join(f(v), closer.Close())
	})
}

func indexError(err error) error {
	if pebble.IsCorruptionError(err) {
		return fmt.Errorf("%w (%w)", errIndex, err)
	}
	return err
}

// position returns the log position up to which the index is complete.
func (x *index) position() (p position, err error) {
	err = x.view([]byte{keyPosition}, func(v []byte) error {
		var ok bool
		if p, ok = decodePosition(v); !ok {
			return fmt.Errorf("%w: the stored log position is invalid", errIndex)
		}
		return nil
	})
	return p, err
}

// load reads the counters that are stored in the index: the live bytes of each segment, and the
// number of records.
func (x *index) load() (live map[uint64]int64, records int64, err error) {
	live = make(map[uint64]int64)
	err = guard(func() error {
		it, err := x.db.newIter(context.Background(), &pebble.IterOptions{LowerBound: []byte{keySegment}, UpperBound: []byte{keySegment + 1}})
		if err != nil {
			return err
		}
		for it.First(); it.Valid(); it.Next() {
			if k, v := it.Key(), it.Value(); len(k) == 9 && len(v) == 8 {
				live[binary.BigEndian.Uint64(k[1:])] = int64(binary.LittleEndian.Uint64(v))
			}
		}
		return it.Close()
	})
	if err != nil {
		return nil, 0, err
	}
	err = x.view([]byte{keyRecords}, func(v []byte) error {
		if len(v) == 8 {
			records = int64(binary.LittleEndian.Uint64(v))
		}
		return nil
	})
	return live, records, err
}

// batch is an atomic change of the index. Only its commit needs a guard, because pebble merely
// appends to a buffer until then.
type batch struct {
	index   *index
	b       writeBatch
	changed []*recentRecord
	touched map[uint64]int64 // live bytes of each changed segment
	records int64
	size    int // the approximate bytes that the committed batch takes in the memtable
}

func (x *index) begin() *batch {
	return &batch{index: x, b: x.db.newBatch(), touched: make(map[uint64]int64)}
}

func (b *batch) set(key Key, r *record) {
	b.changed = append(b.changed, &recentRecord{key: key, record: r})
	if r == nil {
		_ = b.b.Delete(recordKey(key), nil) // batch.commit reports any error later
		return
	}
	_ = b.b.Set(recordKey(key), r.encode(), nil)
}

func (b *batch) commit(p position) error {
	for id, live := range b.touched {
		k := binary.BigEndian.AppendUint64([]byte{keySegment}, id)
		if live <= 0 {
			_ = b.b.Delete(k, nil)
			continue
		}
		_ = b.b.Set(k, binary.LittleEndian.AppendUint64(nil, uint64(live)), nil)
	}
	_ = b.b.Set([]byte{keyRecords}, binary.LittleEndian.AppendUint64(nil, uint64(b.records)), nil)
	_ = b.b.Set([]byte{keyPosition}, p.encode(), nil)
	b.size = b.b.Len() + int(b.b.Count())*entryOverhead
	err := guard(func() error { return b.b.Commit(pebble.NoSync) })
	for _, c := range b.changed {
		b.index.recent.changed(c, err)
	}
	if err != nil {
		return err
	}
	return b.b.Close() // lets pebble reuse the buffer
}

// pebbleLogger forwards pebble's errors to the log, and drops its other messages.
type pebbleLogger struct {
	log  *slog.Logger
	fsys *indexFS
}

func (l pebbleLogger) Infof(string, ...any) {}
func (l pebbleLogger) Errorf(format string, args ...any) {
	l.log.Error("index: " + fmt.Sprintf(format, args...))
}

// Fatalf handles a fatal error of pebble, which requires that the method does not return. If the
// call comes from inside guard, Fatalf panics, and guard turns the panic into an error. Otherwise
// the caller is one of pebble's background goroutines. Fatalf then ends that goroutine with
// runtime.Goexit, which runs its deferred unlocks.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	err := fmt.Errorf("%w: "+format, append([]any{errIndex}, args...)...)
	l.fsys.noCompactions.Store(true)
	l.fsys.detach(err)
	if bytes.Contains(debug.Stack(), []byte("/engine.guard(")) {
		panic(err)
	}
	runtime.Goexit()
}
