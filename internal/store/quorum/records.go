package quorum

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Copy is one group's copy of a record.
type Copy struct {
	Record *format.Record // nil if the group has no replica
	Raw    []byte         // the encoded record, for comparing and repairing replicas; nil if the store has only one group

	buffer kv.Value // holds the bytes of a borrowed Record
}

// ownership says who owns the bytes of a record that was read.
type ownership int

const (
	owned ownership = iota
	// borrowed lets a record keep the buffer of its read, if its entire content is inline. Other
	// records are small, and can outlive their request, as in a repair or a shared download.
	borrowed
)

// Newer reports whether c is newer than the copy passed as the argument. Copies with equal
// timestamps are ordered by their content, so that every reader prefers the same copy.
func (c Copy) Newer(than Copy) bool {
	switch {
	case c.Record == nil:
		return false
	case than.Record == nil:
		return true
	case c.Record.Timestamp != than.Record.Timestamp:
		return c.Record.Timestamp > than.Record.Timestamp
	}
	return bytes.Compare(c.Raw, than.Raw) > 0
}

// sameCopies reports whether the record exists and all copies are the same version.
func sameCopies(copies []Answer[Copy]) bool {
	for _, c := range copies {
		if c.Value.Record == nil || c.Value.Newer(copies[0].Value) || copies[0].Value.Newer(c.Value) {
			return false
		}
	}
	return true
}

// tornReads is how many times a copy that appears damaged is read before it is reported as corrupt.
// Reading again can help because the original Elliptics server (dnet_ioserv) overwrites small
// records in place, so a reader can see a partial write.
const tornReads = 3

// ReadCopy reads one group's copy of the record with the name p. If the copy appears damaged,
// ReadCopy reads it again, and fails with ErrCorrupt after tornReads attempts.
func (gs *Groups) ReadCopy(ctx context.Context, group uint32, p string) (Copy, error) {
	return gs.readCopy(ctx, group, p, owned)
}

func (gs *Groups) readCopy(ctx context.Context, group uint32, p string, how ownership) (c Copy, err error) {
	for attempt := range tornReads {
		if attempt > 0 {
			if err := sleep.For(ctx, time.Millisecond<<attempt); err != nil {
				return c, err
			}
		}
		v, err := gs.Store.Read(ctx, group, format.RecordKey(p), 0, kv.MaxRecord)
		if err == nil && how == borrowed {
			rec, err := format.DecodeRecordInPlace(p, v.Data)
			if err == nil && rec.IsInline() {
				return Copy{Record: rec, buffer: v}, nil
			}
		}
		if c, err = gs.decodeCopy(p, v, err); !errors.Is(err, format.ErrDamaged) {
			return c, err
		}
	}
	return Copy{}, kv.ErrCorrupt
}

// decodeCopy turns the result of reading a record's key (v and err) into a Copy. It releases v.
func (gs *Groups) decodeCopy(p string, v kv.Value, err error) (c Copy, _ error) {
	if kv.IsNotFound(err) {
		return c, nil
	}
	if err != nil {
		return c, err
	}
	defer v.Release()
	if c.Record, err = format.DecodeRecord(p, v.Data); err != nil {
		return Copy{}, err
	}
	if len(gs.IDs) > 1 {
		c.Raw = bytes.Clone(v.Data)
	}
	return c, nil
}

// WriteCopy writes a version of a record to one group, unless the group has a newer version. In
// that case the error satisfies kv.IsConflict.
func (gs *Groups) WriteCopy(ctx context.Context, group uint32, c Copy) error {
	raw := c.Raw
	if raw == nil {
		raw = c.Record.Encode()
	}
	return gs.Store.Write(ctx, group, format.RecordKey(c.Record.Name), versionWrite(c.Record, raw))
}

// versionWrite returns the kv.Write that stores rec.
func versionWrite(rec *format.Record, encoded []byte) kv.Write {
	return kv.Write{Data: [][]byte{encoded}, Timestamp: rec.Timestamp, Flags: format.RecordFlags(rec.Name), IfNotNewer: true}
}

// ReadRecord returns the newest version of a record, which may be a tombstone, or nil if the record
// never existed. If necessary, it first writes that version to a majority of the groups, so that no
// later read returns an older version. If the record is damaged in too many groups, the result is a
// placeholder whose Unknown method returns true.
func (gs *Groups) ReadRecord(ctx context.Context, p string) (*format.Record, error) {
	return gs.readRecordFrom(ctx, p, gs.Need, sameCopies)
}

// ReadRecordEverywhere is like ReadRecord, but fails unless all groups answer. It therefore also
// finds a version that a failed writer has left in only a minority of the groups.
func (gs *Groups) ReadRecordEverywhere(ctx context.Context, p string) (*format.Record, error) {
	return gs.readRecordFrom(ctx, p, len(gs.IDs), nil)
}

// BorrowRecords is like ReadRecords, but may save copying the inline content of a few records. The
// records are valid until the loan is released.
func (gs *Groups) BorrowRecords(ctx context.Context, names ...string) ([]*format.Record, Loan, error) {
	if len(gs.IDs) > 1 { // A quorum read compares copies, some of which arrive after its end.
		records, err := gs.ReadRecords(ctx, names...)
		return records, nil, err
	}
	records := make([]*format.Record, len(names))
	loan := make(Loan, len(names))
	for i, name := range names {
		c, err := gs.readSingleGroup(ctx, name, borrowed)
		if err != nil {
			return nil, nil, err
		}
		records[i] = c.Record
		loan[i] = c.buffer
	}
	return records, loan, nil
}

// Loan holds the buffers of borrowed records.
type Loan []kv.Value

// Release lets other reads reuse the buffers. Without it, they become garbage.
func (l Loan) Release() {
	for _, buffer := range l {
		buffer.Release()
	}
	clear(l)
}

// readSingleGroup reads a record from a store with a single group.
func (gs *Groups) readSingleGroup(ctx context.Context, p string, how ownership) (Copy, error) {
	c, err := gs.readCopy(ctx, gs.IDs[0], p, how)
	if err != nil {
		rec, err := gs.readDamaged(ctx, p, gs.quorumError(ctx, &gs.counts.readFailures, 0, []error{err}))
		return Copy{Record: rec}, err
	}
	if c.Record != nil {
		gs.ObserveRead(c.Record.Timestamp, Item{Name: p})
	}
	return c, nil
}

func (gs *Groups) readRecordFrom(ctx context.Context, p string, want int, enough func([]Answer[Copy]) bool) (*format.Record, error) {
	if len(gs.IDs) == 1 {
		c, err := gs.readSingleGroup(ctx, p, owned)
		return c.Record, err
	}
	damaged := &groupSet{}
	var unreadable unreadableCopy
	first := gs.all
	if enough != nil {
		first = gs.majorityFor(ctx, p)
	}
	copies, err := ask(ctx, gs, want, first, func(ctx context.Context, g uint32) (Copy, error) {
		c, err := gs.ReadCopy(ctx, g, p)
		gs.reportDamage(recordReplica(g, p), err)
		if errors.Is(err, kv.ErrCorrupt) || want == len(gs.IDs) && kv.IsDamage(err) {
			damaged.add(g)
		} else {
			unreadable.note(g, err)
		}
		return c, err
	}, enough)
	if err != nil {
		return gs.readDamaged(ctx, p, err)
	}
	bad := damaged.list()
	if len(copies)+len(bad) < want {
		return nil, unreadable.unavailable()
	}
	newest := Copy{}
	for _, c := range copies {
		if c.Value.Newer(newest) {
			newest = c.Value
		}
	}
	if newest.Record == nil {
		return nil, nil
	}
	gs.ObserveRead(newest.Record.Timestamp, Item{Name: p})
	have := make(map[uint32]bool)
	for _, c := range copies {
		if !newest.Newer(c.Value) {
			have[gs.IDs[c.Index]] = true
		}
	}
	if len(have) == len(copies) && len(bad) == 0 {
		return newest.Record, nil
	}
	if gs.opt.NoRepair {
		if rec, err := gs.readWithoutRepair(ctx, p, ErrGroupUnavailable); err == nil {
			return rec, nil
		}
		// It is unknown whether a majority has the newest version. Return it anyway, because its
		// write may have been acknowledged with the help of a group that did not answer.
		return newest.Record, nil
	}
	// Send the read repair also to the groups that did not answer, because they may be stale and
	// may be needed for the majority. A group that has received a newer version in the meantime is
	// treated as repaired.
	err = gs.write(ctx, readRepair, len(newest.Raw), func(ctx context.Context, g uint32) error {
		if have[g] {
			return nil
		}
		err := gs.WriteCopy(ctx, g, newest)
		if err == nil {
			gs.Repaired(g, RepairedRecord)
		}
		if kv.IsConflict(err) {
			return nil
		}
		return err
	}, nil)
	switch {
	case err == nil:
		return newest.Record, nil
	case enough != nil && kv.RefusesWrites(err):
		return gs.readWithoutRepair(ctx, p, err)
	}
	return nil, err
}

// readWithoutRepair returns the newest version of a record that a majority already has. It is the
// fallback when read repair is impossible, for example because disks are full. It ignores a newer
// version that only a minority has. That is safe, because such a version was never acknowledged or
// returned by a read, so its write can be regarded as still pending.
//
// The version is unknown in a group that does not answer or is not in sync. If such a group could
// change the result, readWithoutRepair returns repairErr. For example, if one of three groups has a
// new version, one has an old version, and one is down, either version may have the majority.
func (gs *Groups) readWithoutRepair(ctx context.Context, name string, repairErr error) (*format.Record, error) {
	answers, err := AskN(ctx, gs, len(gs.IDs), func(ctx context.Context, g uint32) (Copy, error) {
		return gs.ReadCopy(ctx, g, name)
	}, nil)
	if err != nil {
		return nil, repairErr
	}
	var known []Copy
	for _, a := range answers {
		if gs.trust().counts(a.syncState) {
			known = append(known, a.Value)
		}
	}
	if len(known) < gs.Need {
		return nil, repairErr
	}
	slices.SortFunc(known, newestFirst)
	// "known" is sorted newest first, so at least k groups have the version known[k-1] or a newer
	// one. Take the k that makes a majority, for both extreme cases: atMost assumes that all
	// unknown groups have the newest version, and atLeast assumes that they have nothing. The
	// result is certain only if both cases give the same version.
	majority, unknown := len(gs.IDs)/2+1, len(gs.IDs)-len(known)
	atMost, atLeast := known[majority-1-unknown], known[gs.Need-1]
	if atMost.Newer(atLeast) {
		return nil, repairErr
	}
	return atLeast.Record, nil
}

func newestFirst(a, b Copy) int {
	switch {
	case a.Newer(b):
		return -1
	case b.Newer(a):
		return 1
	}
	return 0
}

// groupSet is a set of groups that the goroutines of a quorum read can add to concurrently.
type groupSet struct {
	mu     sync.Mutex
	groups []uint32
}

func (s *groupSet) add(g uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.groups = append(s.groups, g)
}

func (s *groupSet) list() []uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.groups)
}

// WriteRecord stores a version of a record in a majority of the groups. If a group already has a
// newer version, the write to that group is treated as successful. Concurrent writes therefore
// never make a write fail, and nothing needs to be rolled back. WriteRecord fails with ErrClock if
// the newer version comes from a clock that is far ahead.
func (gs *Groups) WriteRecord(ctx context.Context, rec *format.Record) error {
	if len(gs.IDs) > 1 {
		return gs.WriteAll(ctx, BatchWrite{Record: rec})[0]
	}
	c := Copy{Record: rec, Raw: rec.Encode()}
	if err := checkSize(c.Raw); err != nil {
		return err
	}
	err := gs.WriteCopy(ctx, gs.IDs[0], c)
	switch {
	case kv.IsConflict(err):
		return gs.checkReplaced(ctx, rec)
	case err != nil:
		return gs.quorumError(ctx, &gs.counts.writeFailures, 0, []error{err})
	}
	return nil
}

// checkReplaced finds out why groups have refused rec with a conflict. Normally they have a newer
// version, and the write counts as successful. However, the original Elliptics server (dnet_ioserv)
// also reports a conflict if its copy is damaged. checkReplaced therefore reads the record, and
// fails with ErrCorrupt if the record is missing or older than rec.
func (gs *Groups) checkReplaced(ctx context.Context, rec *format.Record) error {
	now, err := gs.ReadRecord(ctx, rec.Name)
	switch {
	case err != nil:
		return err
	case now == nil || now.Timestamp < rec.Timestamp:
		return fmt.Errorf("%s: %w", rec.Name, kv.ErrCorrupt)
	}
	return gs.Observe(now.Timestamp, rec.Name)
}

func checkSize(raw []byte) error {
	if len(raw) > kv.MaxRecord {
		return fmt.Errorf("the record has %d bytes, and the limit is %d; upload the blob in fewer, larger pieces", len(raw), kv.MaxRecord)
	}
	return nil
}

// Remove completes the deletion of a record. It replaces "condemned", the version that has
// scheduled the record for removal (format.StateCondemned), with the tombstone rec. It fails with
// ErrStale unless this compare-and-swap succeeds in every group.
//
// A concurrent Remove and Revive cannot both succeed. Each group lets only one of them replace the
// condemned version, and Remove must win in every group, while Revive must win in at least one.
func (gs *Groups) Remove(ctx context.Context, rec, condemned *format.Record) error {
	n, err := gs.exchange(ctx, rec, condemned)
	if err == nil && n < len(gs.IDs) {
		err = kv.ErrStale
	}
	return err
}

// Revive cancels the deletion of a record. It replaces "condemned", the version that has scheduled
// the record for removal (format.StateCondemned), with rec, which must have the same content. It
// fails with ErrStale if no group still has the condemned version.
func (gs *Groups) Revive(ctx context.Context, rec, condemned *format.Record) error {
	n, err := gs.exchange(ctx, rec, condemned)
	if err == nil && n == 0 {
		err = kv.ErrStale
	}
	if err != nil {
		return err
	}
	// Write rec to all groups. This overwrites any tombstones that a concurrent Remove wrote before
	// it failed.
	return gs.WriteRecord(ctx, rec)
}

// exchange performs a compare-and-swap in each group, replacing the version "base" with rec. It
// waits for all groups, and returns the number of in-sync groups in which the swap succeeded.
func (gs *Groups) exchange(ctx context.Context, rec, base *format.Record) (n int, err error) {
	raw, sum := rec.Encode(), base.Sum()
	if err := checkSize(raw); err != nil {
		return 0, err
	}
	answers, err := AskN(ctx, gs, len(gs.IDs), func(ctx context.Context, g uint32) (bool, error) {
		err := gs.Store.Write(ctx, g, format.RecordKey(rec.Name), kv.Write{
			Data: [][]byte{raw}, Timestamp: rec.Timestamp, Flags: format.RecordFlags(rec.Name), IfSum: &sum,
		})
		if kv.IsConflict(err) {
			return false, nil
		}
		return err == nil, err
	}, nil)
	for _, a := range answers {
		// Count only the groups that are in sync. A wiped group does not have the key, so any
		// compare-and-swap succeeds there.
		if a.Value && gs.trust().counts(a.syncState) {
			n++
		}
	}
	return n, err
}

// onlyDamage reports whether an operation has missed its quorum solely because copies were damaged.
func onlyDamage(err error) bool {
	q, ok := errors.AsType[*Error](err)
	if !ok {
		return false
	}
	damage := false
	for _, err := range q.Errs {
		if err != nil && !kv.IsDamage(err) && !errors.Is(err, errPending) {
			return false
		}
		damage = damage || kv.IsDamage(err)
	}
	return damage
}

// readDamaged tries to recover a record whose quorum read has failed because of damaged copies. It
// returns readErr unchanged if any group is unreachable.
//
// If the damaged copies are not a majority (for example, 1 of 2), every acknowledged write has also
// reached an intact copy. readDamaged then returns the newest intact copy, and repairs the damaged
// copies from it. Otherwise the acknowledged version may be lost, and readDamaged returns a
// placeholder record that has the state format.StateQuarantined and no content.
func (gs *Groups) readDamaged(ctx context.Context, p string, readErr error) (*format.Record, error) {
	groups := gs.IDs
	if !onlyDamage(readErr) {
		return nil, readErr
	}
	newest, good := Copy{}, 0
	var bad []uint32
	for _, g := range groups {
		c, err := gs.ReadCopy(ctx, g, p)
		switch {
		case err == nil:
			good++
			if c.Newer(newest) {
				newest = c
			}
		case kv.IsDamage(err):
			bad = append(bad, g)
		default:
			return nil, readErr
		}
	}
	if majority := len(groups)/2 + 1; good < len(groups)-majority+1 {
		gs.Warn("damaged "+p, "a record is damaged in too many groups; it reads as missing until it is written again", "path", p, "groups", bad)
		gs.opt.OnDamagedRecord(p)
		return &format.Record{State: format.StateQuarantined, Name: p}, nil
	}
	if newest.Record == nil {
		return nil, nil
	}
	for _, g := range bad {
		if err := gs.WriteCopy(ctx, g, newest); err != nil {
			gs.Failed(g, err)
			continue
		}
		gs.Repaired(g, RepairedRecord)
	}
	return newest.Record, nil
}

// SetState writes rec again with the given state, and returns the changed record. The new timestamp
// is only just above that of rec, so the change cannot overwrite a version that another writer has
// stored since. It works on a full disk.
func (gs *Groups) SetState(ctx context.Context, rec *format.Record, state format.State) (*format.Record, error) {
	changed := *rec
	changed.State, changed.Timestamp = state, rec.Timestamp+1
	if changed.Timestamp >= rec.Timestamp.After() || state == format.StateLive {
		changed.Timestamp = rec.Timestamp.Next()
	}
	err := gs.WriteRecord(kv.UseReserve(ctx), &changed)
	if state == format.StateQuarantined {
		gs.opt.OnDamagedRecord(rec.Name)
	}
	return &changed, err
}
