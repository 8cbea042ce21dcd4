package engine

// Pebble doubles its memtable until it has the full size, and then keeps up to three of them, even
// for a tiny index. An early flush stops that growth. Each flush adds to the work of compaction,
// which rewrites the entire index, so only a small index is flushed early.
const (
	// smallIndex is the number of records from which the memtable may grow.
	smallIndex = 64 << 10
	// smallMemtable is the number of bytes after which a small index is flushed. Pebble keeps the
	// size of a memtable that is flushed while it is less than half full, which is 1 MiB here.
	smallMemtable = 400 << 10
	// entryOverhead is the approximate size of a node in the memtable's skip list, in bytes.
	entryOverhead = 48
)

// memtableLimiter keeps the memtable of a small index small. It is not safe for concurrent use.
type memtableLimiter struct {
	written int             // the approximate bytes since the latest early flush
	flushed <-chan struct{} // closed when that flush has ended; nil before the first one
}

// limitMemtable flushes a small index early. It must follow the commit of each batch.
func (x *index) limitMemtable(b *batch) {
	l := &x.limiter
	l.written += b.size
	if b.records >= smallIndex || l.written < smallMemtable || l.isFlushing() || x.fsys.full() {
		return
	}
	l.written = 0
	_ = guard(func() (err error) { // After a failure, the memtable only grows as usual.
		l.flushed, err = x.db.AsyncFlush()
		return err
	})
}

// isFlushing keeps a slow disk from collecting half-empty memtables, which would stall writes.
func (l *memtableLimiter) isFlushing() bool {
	select {
	case <-l.flushed:
		return false
	default:
		return l.flushed != nil
	}
}
