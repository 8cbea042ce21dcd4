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
}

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
func (gs *Groups) ReadCopy(ctx context.Context, group uint32, p string) (c Copy, err error) {
	for attempt := range tornReads {
		if attempt > 0 {
			if err := sleep.For(ctx, time.Millisecond<<attempt); err != nil {
				return c, err
			}
		}
		v, err := gs.Store.Read(ctx, group, format.RecordKey(p), 0, kv.MaxRecord)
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

func (gs *Groups) readRecordFrom(ctx context.Context, p string, want int, enough func([]Answer[Copy]) bool) (*format.Record, error) {
	if len(gs.IDs) == 1 {
		c, err := gs.ReadCopy(ctx, gs.IDs[0], p)
		if err != nil {
			return gs.readDamaged(ctx, p, gs.quorumError(ctx, &gs.counts.readFailures, 0, []error{err}))
		}
		if c.Record != nil {
			_ = gs.Observe(c.Record.Timestamp, p) // ignore the error: a wrong clock must not fail a read
		}
		return c.Record, nil
	}
	damaged := &groupSet{}
	var unreadable unreadableCopy
	first := gs.all
	if enough != nil {
		first = gs.majorityFor(p)
	}
	copies, err := ask(ctx, gs, want, first, func(ctx context.Context, g uint32) (Copy, error) {
		c, err := gs.ReadCopy(ctx, g, p)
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
	_ = gs.Observe(newest.Record.Timestamp, p) // ignore the error: a wrong clock must not fail a read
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
		// It is uncertain which version a majority has. Return the newest version, because a group
		// that did not answer may have stored it, and the write may therefore have been
		// acknowledged.
		return newest.Record, nil
	}
	// Send the read repair also to the groups that did not answer, because they may be stale and
	// may be needed for the majority. A group that has received a newer version in the meantime is
	// treated as repaired.
	err = gs.Write(ctx, func(ctx context.Context, g uint32) error {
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
// fallback for a read that has found a newer version in a minority, but cannot copy that version to
// the other groups, for example because their disks are full. Ignoring the newer version is safe:
// it was never acknowledged or returned by a read, so its write can be regarded as still pending.
//
// If a group does not answer or is not in sync, its version of the record is unknown. That group
// may have completed a majority for a newer version. If the result depends on such a group,
// readWithoutRepair returns repairErr.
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
	// Compute two bounds for the newest version that a majority has. The upper bound, atMost,
	// assumes that every group with an unknown copy has the newest version. The lower bound,
	// atLeast, assumes that none of these groups has a copy. The result is certain only if the
	// bounds agree.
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

// checkReplaced is called after groups have refused to store rec. It verifies that they refused
// because they have a newer version of the record. The check is needed because the original
// Elliptics server (dnet_ioserv) also refuses to replace a damaged copy.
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

// Remove completes the deletion of a record. "condemned" is the record's current version, which
// schedules the record for removal (format.StateCondemned). Remove replaces that version in all
// groups with the tombstone rec, or fails with ErrStale.
//
// Remove succeeds only if every group still has the condemned version, whereas Revive succeeds if
// at least one group has it. Both replace that version by compare-and-swap, so a concurrent Remove
// and Revive cannot both succeed.
func (gs *Groups) Remove(ctx context.Context, rec, condemned *format.Record) error {
	n, err := gs.exchange(ctx, rec, condemned)
	if err == nil && n < len(gs.IDs) {
		err = kv.ErrStale
	}
	return err
}

// Revive cancels the deletion of a record. "condemned" is the record's current version, which
// schedules the record for removal (format.StateCondemned). Revive replaces that version with rec,
// which must have the same content. It fails with ErrStale if the current version was already
// removed or replaced.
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
	var q *Error
	if !errors.As(err, &q) {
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
// If every possible majority includes an intact copy, one of the intact copies must have the
// acknowledged version, and readDamaged repairs the damaged copies from it. Otherwise readDamaged
// returns a placeholder record that has the state format.StateQuarantined and no content.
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

// SetState writes a copy of rec that has the given state, unless a newer version of the record
// exists. It returns the version that it wrote.
func (gs *Groups) SetState(ctx context.Context, rec *format.Record, state format.State) (*format.Record, error) {
	changed := *rec
	changed.State, changed.Timestamp = state, rec.Timestamp+1
	if changed.Timestamp >= rec.Timestamp.After() || state == format.StateLive {
		changed.Timestamp = rec.Timestamp.Next()
	}
	return &changed, gs.WriteRecord(ctx, &changed)
}
