package groups

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// moveAttempts is the maximum number of attempts to move a record that is being modified
	// concurrently.
	moveAttempts = 10
	// emptyRecordTTL is how long Sweep keeps the empty records that Move leaves behind. It exceeds
	// both the longest delay of a request and the time for which a registry may use old routes.
	emptyRecordTTL = 4 * time.Hour
	// moveLogInterval is how often the time of the last move (entryMoved) is written to the
	// topology log while records are being moved.
	moveLogInterval = 10 * time.Minute
)

// Strays implements kv.Placer.
func (s *KV) Strays(ctx context.Context, group uint32, r kv.Range, seen func(done, total uint64), f func(kv.Stray) error) error {
	p := s.placements[group]
	v, err := p.view(ctx)
	if err != nil {
		return err
	}
	for _, ref := range v.backends {
		for e, err := range p.session.IterateBackend(ctx, ref, elliptics.Iteration{Keys: []elliptics.KeyRange{{First: r.First, Last: r.Last}}}) {
			if err != nil {
				return err
			}
			if seen != nil && e.Iterated%1000 == 0 {
				seen(e.Iterated, e.Total)
			}
			owner, ok := v.routes.Owner(e.Key)
			if !ok || owner == ref || e.UserFlags == format.FlagsRoutes || e.RecordFlags&wire.RecordUncommitted != 0 || isMoved(&e) {
				continue
			}
			if err := f(kv.Stray{RecordInfo: found(&e), Group: group, Remote: ref.Remote, Backend: ref.Backend}); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// isMoved reports whether an entry is an empty record that Move has left behind.
func isMoved(e *elliptics.Entry) bool { return e.UserFlags == format.FlagsMoved && e.Size == 0 }

func found(e *elliptics.Entry) kv.RecordInfo {
	return kv.RecordInfo{ID: e.Key, Timestamp: kv.TimestampOf(e.Timestamp), Flags: e.UserFlags, Size: e.Size}
}

// Sweep implements kv.Placer.
func (s *KV) Sweep(ctx context.Context, group uint32) (n int, err error) {
	p := s.placements[group]
	v, err := p.refresh(ctx)
	if err != nil {
		return 0, err
	}
	p.lock.Lock()
	moved, ok := p.log[entryMoved]
	p.lock.Unlock()
	if !ok || p.now().Sub(moved.Timestamp.Time()) < emptyRecordTTL {
		return 0, nil
	}
	for _, ref := range v.backends {
		at := p.session.WithBackend(ref)
		for e, err := range at.IterateBackend(ctx, ref, elliptics.Iteration{}) {
			if err != nil {
				return n, err
			}
			// Remove only the empty records that Move has left behind. Skip such a record if this
			// node has become the owner of its key again, because the removal could then delete a
			// concurrent write.
			if owner, ok := v.routes.Owner(e.Key); !ok || owner == ref || !isMoved(&e) {
				continue
			}
			if _, err := at.Remove(ctx, e.Key); err != nil && !errors.Is(err, wire.ErrNotFound) {
				return n, err
			}
			n++
		}
	}
	return n, ctx.Err()
}

func backendOf(s kv.Stray) elliptics.BackendRef {
	return elliptics.BackendRef{Group: s.Group, Remote: s.Remote, Backend: s.Backend}
}

// ReadStray implements kv.Placer.
func (s *KV) ReadStray(ctx context.Context, st kv.Stray, offset, size uint64) (kv.Value, error) {
	return value(s.sessions[st.Group].WithBackend(backendOf(st)).Read(ctx, st.ID, offset, size))
}

// Move implements kv.Placer.
func (s *KV) Move(ctx context.Context, st kv.Stray) (moved int64, err error) {
	p := s.placements[st.Group]
	v, err := p.view(ctx)
	if err != nil {
		return 0, err
	}
	if len(v.missing) > 0 {
		return 0, v.missingNodesError() // The routes may name a temporary owner.
	}
	owner, ok := v.routes.Owner(st.ID)
	if !ok || owner == backendOf(st) {
		// The routes have changed: either the node owns the record again, or the record has no
		// owner.
		return 0, nil
	}
	if err := p.recordMove(ctx, v); err != nil {
		return 0, err
	}
	from, to := p.session.WithBackend(backendOf(st)), p.session.WithBackend(owner)
	for attempt := range moveAttempts {
		if attempt > 0 {
			if err := sleep.For(ctx, time.Millisecond<<attempt); err != nil {
				return moved, err
			}
		}
		n, err := moveOnce(ctx, st.ID, from, to)
		moved += n
		if !errors.Is(err, kv.ErrMoving) {
			return moved, err
		}
	}
	return moved, kv.ErrMoving
}

// recordMove logs the current time as the time of the last move. It does so before the first move,
// and then every moveLogInterval.
func (p *placement) recordMove(ctx context.Context, v *view) error {
	if err := p.lock.LockContext(ctx); err != nil {
		return err
	}
	defer p.lock.Unlock()
	if p.now().Sub(p.moveLoggedAt) < moveLogInterval {
		return nil
	}
	if _, err := p.record(ctx, v, p.entry(entryMoved, "")); err != nil {
		return err
	}
	p.moveLoggedAt = p.now()
	return nil
}

func moveOnce(ctx context.Context, id wire.ID, from, to *elliptics.Session) (moved int64, err error) {
	rec, err := from.Read(ctx, id, 0, 0)
	if errors.Is(err, wire.ErrNotFound) {
		// The record was removed concurrently.
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer rec.Release()
	if rec.TotalSize == 0 {
		return 0, nil
	}
	moved = int64(len(rec.Data))
	if format.IsLog(rec.UserFlags) {
		err = copyJournal(ctx, id, rec, to)
	} else {
		err = copyRecord(ctx, id, rec, to)
	}
	if err != nil {
		return moved, err
	}
	// Empty the old record by compare-and-swap instead of removing it. A registry with old routes
	// may have appended to the record since it was read. The compare-and-swap then fails, whereas a
	// removal is unconditional and would lose the appended entry.
	sum := sha512.Sum512(rec.Data)
	_, err = from.Write(ctx, id, elliptics.Write{
		Timestamp: rec.Timestamp, UserFlags: format.FlagsMoved, IfChecksum: &sum,
		Flags: wire.IOPrepare | wire.IOCommit | wire.IOPlainWrite,
	})
	if errors.Is(err, wire.ErrConflict) {
		return moved, kv.ErrMoving
	}
	return moved, err
}

// copyJournal copies the entries of the misplaced journal rec to the key's owner. It appends only
// the entries that the owner lacks, and then verifies that they have arrived.
func copyJournal(ctx context.Context, id wire.ID, rec *elliptics.Record, to *elliptics.Session) error {
	for appended := false; ; appended = true {
		own, _, err := readJournal(ctx, to, id)
		if err != nil {
			return err
		}
		lacking := format.Lacking(rec.UserFlags, own, rec.Data)
		if len(lacking) == 0 {
			return nil
		}
		if appended {
			return fmt.Errorf("%w: the appended entries are missing on the new owner", kv.ErrMoving)
		}
		if _, err := to.Write(ctx, id, elliptics.Write{
			Data: [][]byte{lacking}, Timestamp: rec.Timestamp, UserFlags: rec.UserFlags, Flags: wire.IOAppend | wire.IONoChecksum,
		}); err != nil {
			return err
		}
	}
}

// copyRecord writes a record to its owner, unless the owner has a newer version.
func copyRecord(ctx context.Context, id wire.ID, rec *elliptics.Record, to *elliptics.Session) error {
	for written := false; ; written = true {
		done, over, err := compareWith(ctx, id, rec, to)
		if err != nil {
			return err
		}
		if done {
			return nil
		}
		if written {
			return fmt.Errorf("%w: the copied record is missing on the new owner", kv.ErrMoving)
		}
		w := elliptics.Write{Data: [][]byte{rec.Data}, Timestamp: rec.Timestamp, UserFlags: rec.UserFlags, Flags: wire.IOCASTimestamp}
		if over { // the owner's version is damaged, or is outdated despite its later timestamp
			w.Flags = 0
		}
		if _, err := to.Write(ctx, id, w); err != nil && !errors.Is(err, wire.ErrConflict) {
			return err
		}
	}
}

// compareWith compares rec with the version on the record's owner. done is true if the owner has
// the same or a newer version, so that rec need not be copied. over is true if rec must overwrite
// the owner's version without the usual timestamp check, for example because that version is
// damaged.
func compareWith(ctx context.Context, id wire.ID, rec *elliptics.Record, to *elliptics.Session) (done, over bool, err error) {
	own, err := to.Read(ctx, id, 0, 0)
	if errors.Is(err, wire.ErrNotFound) {
		return false, false, nil
	}
	damaged := errors.Is(err, wire.ErrChecksum)
	if err != nil && !damaged {
		return false, false, err
	}
	if !damaged {
		defer own.Release()
		if bytes.Equal(own.Data, rec.Data) {
			return true, false, nil
		}
		damaged = format.Damaged(own.UserFlags, own.Data)
	}
	switch {
	case own != nil && own.TotalSize == 0:
		return false, false, nil
	case damaged:
		return false, !format.Damaged(rec.UserFlags, rec.Data), nil
	case format.RecordKindOf(rec.UserFlags) == format.RecordChunk:
		// Chunks are immutable and the owner's copy is intact, so nothing needs to be copied. The
		// bytes of two intact copies can differ, because a chunk's record also stores the path of
		// the file for which the chunk was written.
		return true, false, nil
	}
	c := compare(own, rec)
	// rec can be the newer version (c < 0) and still have the older timestamp, because records with
	// Paxos state (format.Ballot) are ordered by ballot number. The timestamp check would refuse
	// such a write, so set over.
	return c > 0, c < 0 && own.Timestamp.Compare(rec.Timestamp) > 0, nil
}
