package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// Change describes an update of a record.
type Change struct {
	Delete    bool // removes the record; of the other fields, only Lazy, Deferred, and Cold then apply
	Data      [][]byte
	Offset    uint64 // the offset in the record at which Data is written
	Size      uint64 // new size of the record, which is truncated or extended with zeros
	Reserved  uint64
	Timestamp Time
	UserFlags uint64
	Flags     uint64
	Index     uint64
	// Lazy means that the change is already durable elsewhere, such as in a Raft log, so readers do
	// not wait for its sync. A lazy change is synced together with the next change that is not
	// lazy, or after a second.
	Lazy bool
	// Deferred means that the change starts no sync until a caller waits for it, in Commit.Wait,
	// DB.Sync, or DB.Get. It has an effect only with SyncAlways.
	Deferred bool
	// Cold marks data that is unlikely to be read soon. Such data is dropped from the page cache
	// after its sync, so that it does not evict data that is in use.
	Cold bool
	// UseReserve allows a change of up to maxReserveWrite bytes to use the reserved disk space
	// (Options.MinFree). Set it if the change belongs to an operation whose purpose is to release
	// disk space. If even the reserved space is not enough, the change waits for compaction.
	UseReserve bool
	// Reclaim lets a change with UseReserve use a larger part of the reserved disk space. Set it if
	// the change belongs to an operation that releases space immediately, such as a permanent
	// deletion or an eviction.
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
	void    bool // the frame is a void frame, which changes no record
	written bool // the write of the frame has finished; guarded by DB.mu
	done    chan struct{}
	err     error
	now     bool // Wait returns at once, because the SyncMode is not SyncAlways
	lazy    bool // see Change.Lazy
	cold    bool // see Change.Cold

	deferred bool // see Change.Deferred
}

// Info describes the record after the change. It returns the zero Info after a deletion.
func (c *Commit) Info() Info {
	if c.record == nil {
		return Info{}
	}
	return c.record.info
}

// Position returns the location of the changed record: a file name relative to the store's
// directory, and an offset. After a deletion, it returns "" and 0.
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
	if c.deferred {
		c.store.syncUpTo(c.seq)
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// current returns the newest state of a key. If that state is not durable yet, current also returns
// the Commit that produced the state.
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

// lockOf returns the striped lock for a key. It mixes several bytes of the key, because keys that
// are derived from each other may differ in only a few bytes.
func (s *DB) lockOf(key *Key) *sync.Mutex { return &s.keys[key[0]^key[1]^key[63]] }

// Get returns a record, or fails with ErrNotFound. It waits until the record's newest change is
// acknowledged according to the SyncMode, so that with SyncAlways no caller sees a change that a
// crash would undo. It does not wait for a change with Change.Lazy.
//
// If the sync of a deferred change has failed, Get returns the last durable state of the record.
func (s *DB) Get(ctx context.Context, key Key) (*Snapshot, error) {
	return s.get(ctx, key, func(c *Commit) error {
		if c.lazy {
			return nil
		}
		return c.Wait(ctx)
	})
}

// get implements Get and Newest. If the newest change of the key is not durable yet, get first
// passes that change to the function "wait", which decides whether to block until it is durable.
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
			err := wait(c)
			if c.deferred && errors.Is(err, ErrReadOnly) {
				r, err = s.index.get(key)
			}
			if err != nil {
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

// Newest is like Get, but does not wait for the sync, so a crash may undo the state that it
// returns.
func (s *DB) Newest(ctx context.Context, key Key) (*Snapshot, error) {
	return s.get(ctx, key, func(*Commit) error { return nil })
}

// Recent is like Get, but never blocks. It uses only cached index entries, and the Snapshot reads
// only from the page cache. If known is false, Recent cannot answer without blocking, and the
// caller must use Get. If known is true and snap is nil, the record does not exist.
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
	snap, known = s.snapshot(key, r)
	if known {
		snap.read = readOnlyCached
	}
	return snap, known
}

// maxMoves limits how often a lookup is repeated because compaction has moved the record in the
// meantime. Reaching the limit is very unlikely, because the store has to write a whole segment
// between two moves of one record.
const maxMoves = 100

var errMoved = fmt.Errorf("%w: an entry refers to a removed segment", errIndex)

// Update performs an atomic read-modify-write of a record. The function fn receives the newest
// state, which may not be durable yet, or nil if the record does not exist. The function returns
// the change to make, or nil for no change. It is called again if the change had to wait for disk
// space.
//
// When Update returns, the change is ordered before all later changes of the key; use Commit.Wait
// to wait for the acknowledgement. The caller must not modify the data until Update returns.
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

// maxRoomRetries limits how often a change is retried on a full disk. A retry is needed when other
// changes have taken the space that compaction released for this change.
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
		// There is nothing to write. If the state that fn has seen is not durable yet, return the
		// pending change that produced this state, so that the caller waits for that change.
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
					if err := snap.ReadAt(tail, int64(at)); err == nil { // merge the extents only if they are readable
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
	f.deferred = change.Deferred
	c, err = s.append(ctx, old, &f, data)
	return c, spaceRequest{size: frameSize(f.dataLen), files: f.reserve}, err
}
