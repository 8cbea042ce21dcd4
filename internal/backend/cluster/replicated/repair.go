package replicated

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Callers see the entire cluster as a single replica, so they quarantine any data that this package
// reports as lost. A member therefore reports damaged or missing data only after it has checked the
// copies of the other members.

var errMaybeElsewhere = errors.New("the data is missing or damaged on this machine, and another machine may have a copy")

// maybeElsewhere returns the error for data that may still exist on a member that did not answer.
func maybeElsewhere(err error) error {
	return fmt.Errorf("%w: %w: %s", wire.ErrNoRoute, errMaybeElsewhere, err.Error())
}

// Repairs returns how many records and chunks this member has repaired.
func (s *KV) Repairs() (records, chunks uint64) {
	return s.replaced.records.Load(), s.replaced.chunks.Load()
}

// recordRepair tells s.readErrors that a damaged record or chunk was replaced, and logs the
// message. On a failing disk it logs nothing, because the many repairs would flood the log.
func (s *KV) recordRepair(message string, id wire.ID) {
	s.readErrors.replaced(id)
	if s.ReadErrors() < FailingDisk {
		s.log.Warn(message, "record", id.Short())
	}
}

// restore replaces a damaged record, or a damaged or missing chunk, with another member's copy. If
// no member has a copy, it returns an error for which kv.IsLost is true.
func (s *KV) restore(ctx context.Context, id wire.ID, damaged bool) error {
	here, err := s.records.Get(ctx, id, false)
	switch {
	case err != nil: // The local index is unreadable, but other members may still have intact copies.
		return maybeElsewhere(err)
	case !here.Exists && here.Index > 0:
		return wire.ErrNotFound // the record was removed
	case here.Exists && !damaged:
		// A backfill has fetched the chunk in the meantime.
		return nil
	case here.Exists && isReplicated(here.UserFlags):
		return s.repair(ctx, id)
	case here.Exists && format.RecordKindOf(here.UserFlags) != format.RecordChunk:
		// This is the node's private log of its routing table, so no other member has a copy.
		return wire.ErrChecksum
	}
	c, err := s.fetchChunk(ctx, id, here.Exists, hedgeAfter)
	if err != nil {
		return err
	}
	defer Free(c.Data)
	return s.storeFetched(ctx, id, c, here.Exists)
}

// readChunk reads a part of a chunk, from another member if necessary.
func (s *KV) readChunk(ctx context.Context, key string, offset, size uint64) (kv.Value, error) {
	id := s.ID(key)
	// Use ReadID, because unlike Read it verifies checksums and so detects damage.
	v, err := s.own.ReadID(ctx, s.group, id, offset, size)
	damaged, slow := s.recordRead(id, err), errors.Is(err, wire.ErrTimeout)
	switch {
	case slow:
		// Fetch the chunk from another member instead of waiting for the disk.
	case damaged, kv.IsNotFound(err):
		here, failed := s.records.Get(ctx, id, false)
		if failed != nil {
			return v, maybeElsewhere(failed)
		}
		if !here.Exists && here.Index > 0 {
			return v, err
		}
	default:
		return v, err
	}
	c, failed := s.fetchChunk(ctx, id, damaged, hedgeAfter)
	if kv.IsLost(failed) {
		return v, err
	}
	if failed != nil {
		return v, failed
	}
	// Store the fetched chunk, unless the disk is slow or failing. On a failing disk, the new copy
	// may be unreadable too. A pull reads a chunk in many parts, and would then rewrite the entire
	// chunk for each part.
	if !slow && s.ReadErrors() < FailingDisk && s.storeFetched(ctx, id, c, damaged) != nil {
		s.Backfill() // Store the chunk later; this client is served from memory.
	}
	total := uint64(len(c.Data))
	if offset >= total {
		return v, wire.ErrTooBig
	}
	data := c.Data[offset:]
	if size > 0 {
		data = data[:min(size, total-offset)]
	}
	return kv.NewValue(data, total, func() { Free(c.Data) }), nil
}

// storeFetched stores a fetched chunk. It leaves the chunk in the page cache, because a client is
// about to read it.
func (s *KV) storeFetched(ctx context.Context, id wire.ID, c Chunk, damaged bool) error {
	err := s.putChunk(ctx, id, c.Attributes, [][]byte{c.Data}, false, func() {})
	if err == nil && damaged {
		s.replaced.chunks.Add(1)
		s.recordRepair("replaced a damaged chunk with the copy of another machine", id)
	}
	return err
}

// fetchChunk gets a chunk from another member. If a member has not answered within the given delay,
// fetchChunk also asks the next member.
//
// damaged says whether the local copy is damaged rather than missing. If no member has an intact
// copy, the error is wire.ErrChecksum for a damaged chunk, and wire.ErrNotFound for a missing one.
func (s *KV) fetchChunk(ctx context.Context, id wire.ID, damaged bool, delay time.Duration) (Chunk, error) {
	others := s.others()
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	lost := wire.ErrNotFound
	if damaged {
		lost = wire.ErrChecksum
	}
	var failed error
	for a := range hedged(ctx, others, delay, func(ctx context.Context, m uint64) (Chunk, error) { return s.peers.FetchChunk(ctx, m, id) }) {
		switch {
		case a.err == nil:
			return a.value, nil
		case !kv.IsLost(a.err):
			failed = a.err
		}
	}
	// Report the chunk as lost only if every member has answered. A majority is not enough: the
	// disks of that majority may have been rolled back, so that the silent member has the only
	// copy.
	if failed != nil {
		return Chunk{}, maybeElsewhere(failed)
	}
	return Chunk{}, lost
}

// Record returns this member's copy of a record, and this member's applied index. A peer calls it
// to repair its own copy.
func (s *KV) Record(ctx context.Context, id wire.ID) (consensus.Record, uint64, error) {
	barrier, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	// Continue even if the read barrier fails. The requesting member may have stopped because of
	// the damaged record, and the cluster may have no quorum without that member.
	_ = s.Member().ReadBarrier(barrier)
	var r consensus.Record
	var index uint64
	err := s.Member().Do(ctx, func(*consensus.Member) (err error) {
		r, err = s.config.Records.Get(consensus.Key(id))
		index = s.Member().Status().Applied
		return err
	})
	if errors.Is(err, consensus.ErrStopped) {
		// A stopped member returns no records, but it still tells its peers if its own copy is
		// damaged.
		if _, damage := s.records.Get(ctx, id, true); kv.IsDamage(damage) {
			return consensus.Record{}, 0, damage
		}
		err = stoppedError(err)
	}
	if err != nil {
		return consensus.Record{}, 0, err
	}
	return r, index, nil
}

// repair replaces a damaged record with another member's copy. It fails with wire.ErrChecksum if
// every copy is damaged.
func (s *KV) repair(ctx context.Context, id wire.ID) error {
	member := s.Member()
	var failed error
	type version struct {
		record consensus.Record
		index  uint64
	}
	ask := func(ctx context.Context, m uint64) (version, error) {
		r, index, err := s.peers.Record(ctx, m, id)
		return version{r, index}, err
	}
	sources, err := s.repairSources()
	if err != nil {
		return maybeElsewhere(err)
	}
	for a := range hedged(ctx, sources, hedgeAfter, ask) {
		r := a.value.record
		index := a.value.index
		err := a.err
		switch {
		case err != nil:
		case index == 0 && r.Index == 0:
			// Skip a new learner. It has no copy of the record until it receives a snapshot.
			continue
		case member.Err() == nil:
			err = member.Do(ctx, func(m *consensus.Member) error { return m.RepairRecord(consensus.Key(id), r, index) })
		default:
			// The local Raft member has stopped because of this record, so call it directly instead
			// of through Do.
			err = member.RepairRecord(consensus.Key(id), r, index)
		}
		if err == nil {
			s.replaced.records.Add(1)
			s.recordRepair("replaced a damaged record with the copy of another machine", id)
			return nil
		}
		// Remember every failure except the peer's report that its own copy is damaged. After any
		// other failure, an intact copy may still exist, so the record must not be reported as
		// lost.
		if !kv.IsDamage(a.err) {
			failed = err
		}
	}
	if failed != nil {
		return maybeElsewhere(failed)
	}
	return wire.ErrChecksum
}

// repairSources returns the members that can have a copy of a record. It prefers Config.Members to
// the applied Raft configuration, which can be outdated: if this member has stopped while replaying
// its log, it has not applied the later membership changes.
func (s *KV) repairSources() ([]uint64, error) {
	if s.members == nil {
		return s.others(), nil
	}
	members := s.members()
	if members == nil && (s.onlyMember == nil || !s.onlyMember()) {
		return nil, errors.New("the members of the cluster are not known yet")
	}
	return slices.DeleteFunc(members, func(m uint64) bool { return m == s.id() }), nil
}

// awaitRepairSources waits for up to restartDelay until this member knows the cluster's membership.
// The membership can still be unknown if the member has stopped at startup, while replaying its
// log.
func (s *KV) awaitRepairSources() {
	pollUntil(s.ctx, restartDelay, func() bool {
		_, err := s.repairSources()
		return err == nil
	})
}

// AwaitRepair waits for up to five seconds if a damaged record has stopped the Raft member. Call it
// before serving clients. Their requests would fail until the record has been replaced with another
// member's copy.
func (s *KV) AwaitRepair(ctx context.Context) {
	pollUntil(ctx, restartDelay, func() bool {
		damaged, ok := errors.AsType[*consensus.RecordError](s.Member().Err())
		return !ok || !unreadable(damaged.Err)
	})
}

// pollUntil returns when done reports true, when the timeout has passed, or when ctx ends.
func pollUntil(ctx context.Context, timeout time.Duration, done func() bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !done() {
		if sleep.For(ctx, 20*time.Millisecond) != nil {
			return
		}
	}
}

// repairLater repairs a damaged record in the background. It is called when the record cannot be
// read for an outgoing Raft snapshot. Raft retries the snapshot by itself.
func (s *KV) repairLater(id wire.ID) {
	if !s.repairs.CompareAndSwap(false, true) {
		return
	}
	s.chunks.start(func() {
		defer s.repairs.Store(false)
		ctx, cancel := context.WithTimeout(s.ctx, chunkTimeout)
		defer cancel()
		if err := s.repairOrKeep(ctx, id); err != nil && s.ctx.Err() == nil {
			s.log.Error("a damaged record blocks a snapshot for another machine; start all machines of the cluster, so that it can be repaired", "record", id.Short(), "error", err)
			_ = sleep.For(s.ctx, restartDelay)
		}
	})
}

// readRepaired calls read to read the record with the given ID. If the record is damaged,
// readRepaired repairs it and calls read again.
func (s *KV) readRepaired(ctx context.Context, id wire.ID, read func() (kv.Value, error)) (kv.Value, error) {
	v, err := read()
	if !s.recordRead(id, err) {
		return v, err
	}
	if failed := s.restore(ctx, id, true); failed != nil && !kv.IsLost(failed) {
		return v, failed
	}
	return read()
}
