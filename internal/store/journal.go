package store

import (
	"container/list"
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Summary is the result of applying the entries of a log. Like a CRDT, it must not depend on the
// order of the entries or on duplicate entries.
type Summary interface {
	// Add applies the entries in a part of a log. It returns the end offset of the last entry, the
	// encoded bytes of that entry, and whether there were invalid bytes between entries.
	Add(part []byte) (used int, last []byte, damaged bool)
	// Size returns the number of names that the summary holds, and the approximate length of their
	// entries in bytes.
	Size() (names, bytes int)
}

// Successor is a Summary that holds more than its log says.
type Successor interface {
	// Succeed is called when the summary replaces old, because the log was read from the beginning.
	Succeed(old Summary)
}

// State is a Summary that keeps the newest entry of each name, including removed names, so that it
// can repair and compact the log.
type State[S any] interface {
	Summary
	// Has reports whether a name is present.
	Has(name string) bool
	// Newest returns the newest timestamp of all entries.
	Newest() format.Timestamp
	// Lacks returns, in encoded form, the entries that "other" has and the receiver does not have.
	Lacks(other S) []byte
	// Compacted returns the log without superseded entries. It also omits a name's tombstone if the
	// callback canDrop returns true for that name.
	Compacted(log []byte, canDrop func(name string, gone format.Timestamp) bool) []byte
}

// Journals caches the most recently used logs of one kind, up to a memory limit.
type Journals struct {
	store      *Records
	flags      uint64 // the user flags of this kind of log
	compact    compactFunc
	empty      func(key string) Summary
	window     int  // how many bytes of a replica Journal.reload holds in memory at a time
	omitsNames bool // the summaries take the same memory for a name of any length

	mu    sync.Mutex
	byKey map[string]*list.Element
	// short and long are the LRU queues for short logs (up to maxShortLog) and for all other logs.
	// Each push touches several short logs, which are rarely needed again and are cheap to reread.
	// Their separate, small queue keeps them from filling the cache and evicting the long logs.
	short, long lruQueue
}

// lruQueue orders cached logs by their last use.
type lruQueue struct {
	logs         list.List // elements are *Journal, most recently used first
	bytes, limit int64
	spare        int64 // the bytes by which logs that are in use may exceed limit
}

// maxIdle is how long an unread log may take spare memory. Without this limit, the obsolete lists
// of a small registry would eventually fill it.
const maxIdle = 7 * 24 * time.Hour

const (
	// maxShortLog is the most memory, in bytes, that a cached log may use and still belong to the
	// queue Journals.short.
	maxShortLog = 8 << 10
	// shortLogsDivisor limits the short logs in the cache (Journals.short) to 1/shortLogsDivisor of
	// its memory.
	shortLogsDivisor = 16
)

// NewJournals returns an empty cache for logs of one kind. "flags" are the Elliptics user flags
// that identify that kind, such as format.FlagsList.
func NewJournals[S State[S]](s *Records, flags uint64, emptyState func(key string) S) *Journals {
	kind := logKind[S]{s.groups, flags, emptyState}
	compact := func(ctx context.Context, j *Journal, isWorthwhile func(before, after int) bool) (uint64, error) {
		return kind.compact(ctx, j.key, isWorthwhile)
	}
	empty := func(key string) Summary { return emptyState(key) }
	return newJournals(s, flags, empty, compact, s.opt.ListMemory)
}

func newJournals(s *Records, flags uint64, empty func(key string) Summary, compact compactFunc, memory int64) *Journals {
	js := &Journals{store: s, flags: flags, compact: compact, empty: empty, window: quorum.Unlimited, byKey: make(map[string]*list.Element)}
	js.short.limit = memory / shortLogsDivisor
	js.long.limit = memory - js.short.limit
	return js
}

// Journal is a cached log. It contains the merged state of the entries that were read so far from
// each group's replica. The state may be stale until Refresh is called.
//
// Journal has no type parameter for its state, because Go would compile all its methods again in
// every package that uses Records.
type Journal struct {
	key   string
	all   *Journals
	reads quorum.SharedReads
	// partial is the progress of a reload whose context has ended. Only fetch uses it.
	partial *Journal

	mu              sync.Mutex
	state           Summary
	copies          []logCopy // the read position in each group's replica, indexed like Groups.IDs
	read            time.Time // the time at which the most recent read began
	damaged         bool      // too few replicas are intact, so an acknowledged entry may be missing
	looksDamaged    bool      // the latest read suggests that; only fetch uses it
	rereadAfter     time.Time // the earliest time at which a damaged log is read from the beginning
	accounted       int64     // memory that the cache attributes to this log, in bytes; guarded by Journals.mu
	accountedAt     time.Time // the time of the latest read; guarded by Journals.mu
	compacting      bool
	compactedLength uint64    // total length of all replicas after the last compaction
	compactAfter    time.Time // the earliest time of the next compaction
}

// logCopy is the read position in one group's replica.
type logCopy struct {
	quorum.Mark
	sum    uint32 // the CRC-32 of the bytes that were read
	fresh  bool   // the group answered the most recent read
	hasGap bool   // there are invalid bytes between its entries
	isTorn bool   // it ended with invalid bytes when it was last read
}

func (c logCopy) isDamaged() bool { return c.hasGap || c.isTorn }

// The approximate memory overhead of a cached log, and of each name in it, in bytes.
const (
	logOverhead  = 1024
	nameOverhead = 96
)

// Get returns the cached log for key. If the log is not cached, Get adds an empty Journal to the
// cache, without I/O. The log need not exist in the store.
func (js *Journals) Get(key string) *Journal {
	js.mu.Lock()
	defer js.mu.Unlock()
	if e, ok := js.byKey[key]; ok {
		j := e.Value.(*Journal)
		js.queueOf(j).logs.MoveToFront(e)
		return j
	}
	j := js.uncached(key)
	js.insert(j, logOverhead)
	return j
}

// uncached returns a new, empty Journal for key, without adding it to the cache.
func (js *Journals) uncached(key string) *Journal {
	return &Journal{key: key, all: js, state: js.empty(key), copies: make([]logCopy, len(js.store.groups.IDs))}
}

// peek returns the cached log for a key, or nil if the log is not cached.
func (js *Journals) peek(key string) *Journal {
	js.mu.Lock()
	defer js.mu.Unlock()
	if e, ok := js.byKey[key]; ok {
		return e.Value.(*Journal)
	}
	return nil
}

// account updates the amount of memory that the cache attributes to j, which may evict other logs.
func (js *Journals) account(j *Journal) {
	j.mu.Lock()
	names, bytes := j.state.Size()
	read := j.read
	j.mu.Unlock()
	js.store.noteSize(j.key, names, bytes)
	size := int64(logOverhead + names*nameOverhead)
	if !js.omitsNames {
		size += int64(bytes)
	}
	js.mu.Lock()
	defer js.mu.Unlock()
	j.accountedAt = read
	if e, ok := js.byKey[j.key]; ok && e.Value.(*Journal) == j && size != j.accounted {
		js.remove(e)
		js.insert(j, size)
	}
}

// queueOf returns the queue to which a cached log belongs. The caller must hold js.mu.
func (js *Journals) queueOf(j *Journal) *lruQueue {
	if j.accounted <= maxShortLog {
		return &js.short
	}
	return &js.long
}

// insert adds j to the cache, with the given memory usage in bytes. It then evicts the least
// recently used logs of j's queue until that queue is within its limit, or only j is left. The
// caller must hold js.mu.
func (js *Journals) insert(j *Journal, bytes int64) {
	j.accounted = bytes
	q := js.queueOf(j)
	js.byKey[j.key] = q.logs.PushFront(j)
	q.bytes += bytes
	for q.bytes > q.limit && q.logs.Len() > 1 {
		oldest := q.logs.Back()
		idle := j.accountedAt.Sub(oldest.Value.(*Journal).accountedAt)
		if q.bytes <= q.limit+q.spare && idle < maxIdle {
			return
		}
		js.remove(oldest)
	}
}

// remove evicts a cached log. The caller must hold js.mu.
func (js *Journals) remove(e *list.Element) {
	j := e.Value.(*Journal)
	q := js.queueOf(j)
	q.logs.Remove(e)
	q.bytes -= j.accounted
	delete(js.byKey, j.key)
}

// Key returns the key of the log.
func (j *Journal) Key() string { return j.key }

// View calls f with the state of j, and panics unless j's cache was created for states of type S.
// f must not retain the state or change its entries.
func View[S Summary](j *Journal, f func(state S)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	f(j.state.(S))
}

// WasRead reports whether the log has been read at least once.
func (j *Journal) WasRead() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return !j.read.IsZero()
}

// Damaged reports whether the most recent read may have missed an acknowledged entry, because too
// few replicas are intact.
func (j *Journal) Damaged() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.damaged
}

// isEverywhere reports whether every group answered the most recent read, and holds at least the
// given number of bytes of the log.
func (j *Journal) isEverywhere(length uint64) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return !slices.ContainsFunc(j.copies, func(c logCopy) bool { return !c.fresh || c.Used < length })
}

// Refresh reads newly appended entries from a majority of the groups. Concurrent callers share one
// read, but a caller never joins a read that began before its call.
func (j *Journal) Refresh(ctx context.Context) error {
	return j.reads.Do(ctx, j.all.store.groups, func(ctx context.Context) error {
		return j.fetch(kv.WithDeferral(ctx, nil), j.all.store.groups.Need)
	})
}

// fetch reads the new entries of the log from the given number of groups, and applies them to the
// cached state. Only one goroutine at a time calls fetch for a given log.
func (j *Journal) fetch(ctx context.Context, want int) error {
	begun := j.all.store.opt.Now().Round(0) // use the wall clock, because the monotonic clock stops during suspend
	next := j
	err := j.catchUp(ctx, want, begun)
	for errors.Is(err, errReload) {
		next, err = j.reload(ctx, want, begun)
	}
	if err != nil {
		return err
	}
	if next.looksDamaged && !begun.Before(j.rereadAfter) {
		next = next.confirmDamage(ctx, want, begun)
	}
	j.partial = nil
	j.publish(next)
	j.all.account(j)
	j.compactLater()
	return nil
}

// rereadRate limits the rereading of a log that stays damaged, in bytes per second.
const rereadRate = 256 << 10

// confirmDamage returns the best available version of a log that looks damaged. The other replicas
// may be intact, the earlier read may have overlapped a write, or the disk may have recovered.
func (j *Journal) confirmDamage(ctx context.Context, want int, begun time.Time) *Journal {
	if want < len(j.copies) {
		_ = j.catchUp(ctx, len(j.copies), begun) // After any error here, the log still looks damaged.
	}
	best := j
	for _, groups := range slices.Compact([]int{want, len(j.copies)}) {
		if !best.looksDamaged {
			return best
		}
		reread, err := j.reload(ctx, groups, begun)
		if err != nil {
			return best
		}
		best = reread
	}
	if best.looksDamaged {
		best.rereadAfter = begun.Add(time.Duration(best.length()/rereadRate) * time.Second)
	}
	return best
}

// publish shows the result of a fetch to readers, which must see neither a part of the log nor
// unconfirmed damage. next may be j itself.
func (j *Journal) publish(next *Journal) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.damaged = next.looksDamaged
	if next == j {
		return
	}
	if successor, ok := next.state.(Successor); ok {
		successor.Succeed(j.state)
	}
	j.state = next.state
	copy(j.copies, next.copies)
	j.read = next.read
	j.rereadAfter = next.rereadAfter
}

// hasDamagedReplica reports whether any replica had invalid bytes when it was last read.
func (j *Journal) hasDamagedReplica() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.ContainsFunc(j.copies, logCopy.isDamaged)
}

// errReload means that all replicas must be read from the beginning, for example because compaction
// may have removed entries that are in the cached state.
var errReload = errors.New("the log must be read from the beginning")

// catchUp applies the entries that were appended since the last read, or fails with errReload.
func (j *Journal) catchUp(ctx context.Context, want int, begun time.Time) error {
	known := j.marks(begun)
	if !slices.ContainsFunc(known, func(m quorum.Mark) bool { return m.Used > 0 }) {
		return errReload
	}
	tails, err := j.readTails(ctx, known, want, quorum.Unlimited)
	if err == nil {
		j.apply(tails, begun)
	}
	return err
}

// reload reads the log from the beginning into a new Journal. It fails with errReload if the log is
// rewritten meanwhile. If ctx ends, the next call resumes, so that a log of any length gets loaded.
func (j *Journal) reload(ctx context.Context, want int, begun time.Time) (*Journal, error) {
	next := j.partial
	j.partial = nil
	if next == nil || begun.Sub(next.read) > maxUnread {
		next = j.all.uncached(j.key)
	}
	for limit := j.all.window; ; {
		before := next.length()
		tails, err := j.readTails(ctx, next.marks(begun), want, limit)
		if err != nil {
			if ctx.Err() != nil && !errors.Is(err, errReload) {
				j.partial = next
			}
			return nil, err
		}
		next.apply(tails, begun)
		if !slices.ContainsFunc(tails, func(t quorum.Answer[quorum.Tail]) bool { return t.Value.Partial }) {
			return next, nil
		}
		if next.length() == before { // damage fills an entire window
			limit = quorum.Unlimited
		}
	}
}

// readTails reads the replicas from the known positions. It fails with errReload if any of them was
// rewritten.
func (j *Journal) readTails(ctx context.Context, known []quorum.Mark, want, limit int) ([]quorum.Answer[quorum.Tail], error) {
	tails, err := j.all.store.groups.ReadTails(ctx, j.key, j.all.flags, known, want, limit)
	for _, t := range tails {
		if t.Value.Rewritten && known[t.Index].Used > 0 {
			return nil, errReload
		}
	}
	return tails, err
}

// length returns the number of bytes that were read from all replicas.
func (j *Journal) length() (bytes uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, c := range j.copies {
		bytes += c.Used
	}
	return bytes
}

// maxUnread is how long a replicated log may go unread and still be updated incrementally. After
// that time, the log is read from the beginning.
//
// Without this limit, a deleted name could stay in the cache forever:
//
//  1. The cache learns of the name from group A only.
//  2. The name is deleted. Before the cache reads the log again, all groups compact the tombstone
//     away.
//  3. Group A stops answering. The cache therefore cannot notice that A's replica was rewritten,
//     which would make it read all replicas from the beginning.
//
// Groups keep tombstones for longer than maxUnread, so the limit ensures that the cache either sees
// the tombstone or is rebuilt.
const maxUnread = 12 * time.Hour

// marks returns the position in each replica at which to continue reading.
func (j *Journal) marks(now time.Time) []quorum.Mark {
	j.mu.Lock()
	defer j.mu.Unlock()
	known := make([]quorum.Mark, len(j.copies))
	if len(known) > 1 && now.Sub(j.read) > maxUnread {
		return known
	}
	for i, c := range j.copies {
		known[i] = c.Mark
	}
	return known
}

// apply updates the cached state with the new entries in tails.
func (j *Journal) apply(tails []quorum.Answer[quorum.Tail], begun time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.read = begun
	for i := range j.copies {
		j.copies[i].fresh = false
	}
	for _, t := range tails {
		c := &j.copies[t.Index]
		c.fresh = true
		part := t.Value.Data[len(t.Value.From.Last):]
		used, last, damaged := j.state.Add(part)
		c.hasGap = c.hasGap || damaged
		c.isTorn = used < len(part)
		if used > 0 {
			c.Used += uint64(used)
			c.sum = crc32.Update(c.sum, crc32.IEEETable, part[:used])
			c.Last = slices.Clone(last)
		}
		if c.isDamaged() {
			j.all.store.SuspectReplica(quorum.Replica{Group: j.all.store.groups.IDs[t.Index], Flags: j.all.flags, Key: j.key})
		}
	}
	j.looksDamaged = quorum.MayLackWrites(j.all.store.groups, tails, func(t quorum.Answer[quorum.Tail]) bool { return j.copies[t.Index].isDamaged() })
}
