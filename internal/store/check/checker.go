package check

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Options configure a Checker.
type Options struct {
	// Repair enables repairs. If Repair is false, the checker writes nothing.
	Repair bool
	// Grace is how long a record must have been unchanged before the checker treats it as abandoned
	// rather than as work in progress. Grace should be at least store.MinContentGrace, unless no
	// process is writing to the store.
	Grace time.Duration
	// Throttle is called before n bytes are read, and may block. nil means no limit.
	Throttle func(ctx context.Context, n int) error
	// Overlay checks the records whose names begin with "/". If it is nil, they are checked like
	// all other records.
	Overlay Overlay
	// Incomplete must be set if some servers may be unreachable. The data on those servers may then
	// appear to be lost, so the checker does not quarantine any files.
	Incomplete bool
	// Consent may be DiscardUnreadable only if every server is reachable.
	Consent Consent
	// BeforeDiscard, if not nil, is called before an unreadable named record is discarded. If it
	// replaces that record, the replacement stays.
	BeforeDiscard func(context.Context) error
	// SkipUnlistable lets Count and Slice continue without a minority of groups whose servers end
	// every scan with an error. The caller must then heed Checker.Unlistable.
	SkipUnlistable bool

	// skipDamaged lets a backfill succeed although it could not copy some unreadable records.
	skipDamaged bool
	// beforeBackfill, if not nil, is called when all groups have answered, before a backfill.
	beforeBackfill func()
}

// Checker finds and repairs inconsistencies in a store, one record at a time. All methods except
// Backfill and Count are safe for concurrent use.
//
// A Checker may run while registries serve requests. It reads a record again before repairing it,
// and the repair keeps the record's timestamp instead of taking the current time. A concurrent
// write is therefore newer than the repair, and wins.
type Checker struct {
	store  *store.Records
	groups *quorum.Groups
	opt    Options

	sawEvicted atomic.Bool
	unlistable unlistable // the groups that Count could not list

	mu      sync.Mutex
	trashed map[format.ContentID]bool // the IDs of the contents and extents that are listed in the trash
	// inFlight holds the content and extent IDs of uploads, which writers list in the trash before
	// they send chunks (see format.TrashEntry.Sent). CheckChunk skips these chunks, because
	// emptying the trash removes them if no record references them.
	inFlight   map[format.ContentID]bool
	tombstones map[string]bool           // names of the deleted records whose tombstones are listed in the trash
	needed     map[format.ContentID]bool // caches the result of isNeeded for each extent

	lostAt     map[uint32]format.Timestamp // each group's last seen SyncState.LostAt; a change means a new loss of records
	lossSeenAt time.Time                   // when Backfill last noticed that a group had lost records
	copied     quorum.SyncStates           // the groups among which copyAmongReachable last finished a copy
}

// maxCached is the maximum number of entries in each map that cachePut fills.
const maxCached = 100_000

// NewChecker returns a checker for a store.
func NewChecker(s *store.Records, opt Options) *Checker {
	return &Checker{store: s, groups: s.Groups(), opt: opt}
}

// SawEvicted reports whether ReadNewest or Sync has read the record of an evicted blob, whose
// content is stored only in the S3 bucket. The Checker cannot check the content of such a blob.
func (c *Checker) SawEvicted() bool { return c.sawEvicted.Load() }

func (c *Checker) noteEvicted(rec *format.Record) {
	if rec != nil && rec.Evicted != nil {
		c.sawEvicted.Store(true)
	}
}

// Finding is an inconsistency that a check has found.
type Finding struct {
	Problem  Problem  `json:"problem"`
	Path     string   `json:"path,omitempty"`
	Key      string   `json:"key,omitempty"`
	Groups   []uint32 `json:"groups,omitempty"` // the affected groups; empty if all are affected
	Detail   string   `json:"detail,omitempty"`
	Remedy   string   `json:"remedy"`
	Repaired bool     `json:"repaired"`
	Error    string   `json:"error,omitempty"` // why a repair did not work
	// Written is the timestamp of an unreadable value. A deletion keeps the time of the version
	// that it has deleted.
	Written time.Time `json:"written,omitzero"`
}

// String returns the finding as one line.
func (f Finding) String() string {
	s := string(f.Problem)
	for _, part := range []string{f.Path, f.Key} {
		if part != "" {
			s += " " + part
		}
	}
	if len(f.Groups) > 0 {
		s += fmt.Sprintf(" in group %v", f.Groups)
	}
	if !f.Written.IsZero() {
		s += " of " + f.Written.Format(time.RFC3339)
	}
	if f.Detail != "" {
		s += " (" + f.Detail + ")"
	}
	switch {
	case f.Repaired:
		return s + ": repaired"
	case f.Error != "":
		return s + ": could not be repaired: " + f.Error
	}
	return s + ": " + f.Remedy
}

// RemedyRepair is the Remedy of the findings that a checker can repair.
const RemedyRepair = "run repair"

// RemedyFsck is the Remedy of the damage that keeps Distribution from collecting garbage.
const RemedyFsck = "run fsck --repair"

// Repair calls the function "repair" to fix the problem that f describes, and returns f with the
// outcome filled in. If Options.Repair is not set, it returns f unchanged and repairs nothing.
func (c *Checker) Repair(f Finding, repair func() error) Finding {
	if !c.opt.Repair {
		return f
	}
	if err := repair(); err != nil {
		f.Error = err.Error()
		if kv.IsRejected(err) {
			f.Error += "; " + kv.RemedyRejected
			f.Remedy = kv.RemedyRejected
		}
		return f
	}
	f.Repaired = true
	return f
}

// ExplainRejection takes the error from checking a record. If the error means that a server cannot
// access this one record (see kv.IsRejected), and the store still answers other reads,
// ExplainRejection returns a finding instead of the error. It returns any other error unchanged.
func (c *Checker) ExplainRejection(ctx context.Context, s *Copies, err error) ([]Finding, error) {
	if !kv.IsRejected(err) || c.store.Check(ctx) != nil {
		return nil, err
	}
	return []Finding{{Problem: "rejected record", Key: s.ID.String(), Detail: err.Error(), Remedy: kv.RemedyRejected}}, nil
}

// Old reports whether a timestamp is further in the past than Options.Grace.
func (c *Checker) Old(ts format.Timestamp) bool {
	return ts.Time().Before(c.store.Options().Now().Add(-c.opt.Grace))
}

// Throttle waits until n more bytes may be read.
func (c *Checker) Throttle(ctx context.Context, n int) error {
	if c.opt.Throttle == nil {
		return ctx.Err()
	}
	return c.opt.Throttle(ctx, n)
}

// Copies describes the replicas of one record.
type Copies struct {
	ID     wire.ID
	copies []kv.RecordInfo // metadata of each replica, indexed like Groups.IDs; zero if the group has none
	loaded []kv.Value      // the replicas that Load has prefetched, indexed like Groups.IDs; may be nil

	unlistable unlistable // the groups whose replicas may be absent from the field "copies"
}

// Kind returns the kind of record according to its user flags.
func (s *Copies) Kind() format.RecordKind {
	for _, f := range s.copies {
		if f.Flags != 0 {
			return f.Kind()
		}
	}
	return format.RecordForeign
}

// Size returns the size of the largest replica, in bytes.
func (s *Copies) Size() (n uint64) {
	for _, f := range s.copies {
		n = max(n, f.Size)
	}
	return n
}

// Written returns the time in the newest replica's timestamp, to the second. It returns zero for a
// timestamp that is not a time, such as that of an upload, which counts its progress.
func (s *Copies) Written() time.Time {
	written := s.newest().Time().Truncate(time.Second)
	if written.Year() < 2000 {
		return time.Time{}
	}
	return written
}

// newest returns the newest timestamp of any copy.
func (s *Copies) newest() (ts format.Timestamp) {
	for _, f := range s.copies {
		ts = max(ts, f.Timestamp)
	}
	return ts
}

// Census contains the number and the total size of the records in one group.
type Census struct {
	Records int
	Chunks  int // the number of chunks, which are also counted in Records
	// Directories counts the journals of directories, which are also counted in Records.
	Directories int
	Bytes       uint64

	foreign int // the number of records of other programs, which are not counted in Records
}

// A scan divides the key space into slices (see Checker.Slice), and these limits keep each slice
// small. Small slices matter because the listing of a slice is kept in memory, and because an
// interrupted scan repeats its current slice.
const (
	recordsInSlice = 20_000
	bytesInSlice   = 4 << 30
	maxSlices      = 1 << 16
)

// Slices returns the number of parts into which a scan should divide the key space; see
// Checker.Slice.
func (c Census) Slices() int {
	return min(maxSlices, 1+max(c.Records/recordsInSlice, int(c.Bytes/bytesInSlice)))
}

// Count counts the registry's records in each group, and returns the totals of the group that has
// the most records. If progress is not nil, it is called periodically with the number of records
// counted so far.
func (c *Checker) Count(ctx context.Context, progress func(records int)) (Census, error) {
	counts, failed, err := c.countGroups(ctx, kv.SkipMissingNodes, c.opt.SkipUnlistable, progress)
	if err == nil && 2*len(failed) > len(c.groups.IDs) {
		return Census{}, failed.err()
	}
	c.unlistable = failed
	return largest(counts), err
}

func largest(counts []Census) Census {
	return slices.MaxFunc(counts, func(a, b Census) int { return a.Records - b.Records })
}

// countGroups is like Count, but returns the totals of every group, in the order of Groups.IDs. If
// skip is set, an unlistable group is not an error.
func (c *Checker) countGroups(ctx context.Context, missing kv.MissingNodes, skip bool, seen func(records int)) ([]Census, unlistable, error) {
	counts := make([]Census, len(c.groups.IDs))
	var mu sync.Mutex
	total := 0
	failed, err := c.scanGroups(ctx, func(uint32) bool { return skip }, func(ctx context.Context, i int, g uint32) error {
		return c.groups.Store.Scan(ctx, g, kv.Range{Last: store.MaxID}, missing, func(f kv.RecordInfo) error {
			if f.Kind() == format.RecordForeign {
				if f.Flags != format.FlagsRoutes && f.Flags != format.FlagsMoved {
					counts[i].foreign++
				}
				return nil
			}
			counts[i].Records++
			if f.Kind() == format.RecordChunk {
				counts[i].Chunks++
			}
			if f.Kind() == format.RecordDir {
				counts[i].Directories++
			}
			counts[i].Bytes += f.Size
			if counts[i].Records%1000 == 0 && seen != nil {
				mu.Lock()
				total += 1000
				seen(total)
				mu.Unlock()
			}
			return nil
		})
	})
	return counts, failed, err
}

// Slice divides the key space into equal parts, and lists the records of the part with the given
// index, in the order of their IDs. Every group must answer, but the records on a group's
// unreachable nodes are omitted, and so may be those of a group that Count has found unlistable.
func (c *Checker) Slice(ctx context.Context, index, parts int) ([]*Copies, error) {
	return c.list(ctx, Slices(index, parts), kv.SkipMissingNodes, c.unlistable)
}

// CompleteSlice is like Slice, but fails instead of omitting any record.
func (c *Checker) CompleteSlice(ctx context.Context, index, parts int) ([]*Copies, error) {
	return c.list(ctx, Slices(index, parts), kv.RequireAllNodes, nil)
}

// list returns the records in a range, in the order of their IDs. Of the groups in partial, it
// uses the records that they deliver before their scans fail.
func (c *Checker) list(ctx context.Context, r kv.Range, missing kv.MissingNodes, partial unlistable) ([]*Copies, error) {
	found := make([][]kv.RecordInfo, len(c.groups.IDs))
	_, err := c.scanGroups(ctx, partial.has, func(ctx context.Context, i int, g uint32) error {
		return c.groups.Store.Scan(ctx, g, r, missing, func(f kv.RecordInfo) error {
			if f.Kind() != format.RecordForeign {
				found[i] = append(found[i], f)
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	byID := make(map[wire.ID]*Copies)
	for i := range found {
		for _, f := range found[i] {
			s := byID[f.ID]
			if s == nil {
				s = &Copies{ID: f.ID, copies: make([]kv.RecordInfo, len(found)), unlistable: partial}
				byID[f.ID] = s
			}
			s.copies[i] = f
		}
	}
	list := make([]*Copies, 0, len(byID))
	for _, s := range byID {
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b *Copies) int { return a.ID.Compare(b.ID) })
	return list, nil
}

// sliceRange divides the key space into n parts by the first four bytes of the IDs. It returns the
// first and the last ID of the part with the given index.
func sliceRange(slice, n int) (first, last wire.ID) {
	bound := func(i int) uint64 { return uint64(i) << 32 / uint64(n) }
	put := func(id *wire.ID, v uint64) {
		binary.BigEndian.PutUint32(id[:], uint32(v))
	}
	last = store.MaxID
	put(&first, bound(slice))
	put(&last, bound(slice+1)-1)
	return first, last
}

// errRemoved means that a record was removed after Checker.Slice had listed it. It wraps
// store.ErrForeign, so that every check skips a removed record just as it skips a record of another
// namespace.
var errRemoved = fmt.Errorf("the record was removed, or %w", store.ErrForeign)

// Path returns the path of a file or a directory. It can fail with store.ErrForeign or
// format.ErrDamaged.
func (c *Checker) Path(ctx context.Context, s *Copies) (string, error) {
	if err := c.Throttle(ctx, int(s.Size())); err != nil {
		return "", err
	}
	n, err := c.name(ctx, s)
	return n.Path, err
}

// name returns the key and the name of a record, which it reads from the first readable replica
// (see store.Identify).
func (c *Checker) name(ctx context.Context, s *Copies) (n store.Name, err error) {
	err = format.ErrDamaged
	removed := true
	var rejected error
	for i, g := range c.groups.IDs {
		info, ok := s.mayHave(i, g)
		if !ok {
			continue
		}
		if n, err = store.Identify(ctx, c.reader(s), g, info); err == nil || errors.Is(err, store.ErrForeign) {
			return n, err
		}
		if kv.IsRejected(err) {
			rejected = fmt.Errorf("group %d: %w", g, err)
		} else if !kv.IsLost(err) {
			return n, fmt.Errorf("group %d: %w", g, err)
		}
		removed = removed && kv.IsNotFound(err)
	}
	if rejected != nil {
		return n, rejected
	}
	if removed {
		return n, errRemoved
	}
	if s.Kind() == format.RecordTrash { // there are few possible trash keys, so find the key by trying each of them
		now := format.TrashHour(format.Timestamp(c.store.Options().Now().UnixNano()))
		for h := format.FirstHour(now); h <= now+1; h++ {
			if key := format.TrashKey(h); c.groups.Store.ID(key) == s.ID {
				return store.Name{Key: key}, nil
			}
		}
	}
	return n, fmt.Errorf("%w: %w", format.ErrDamaged, err)
}

func cachePut[K comparable, V any](m *map[K]V, key K, v V) {
	if *m == nil || len(*m) >= maxCached {
		*m = make(map[K]V)
	}
	(*m)[key] = v
}
