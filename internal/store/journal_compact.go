package store

import (
	"context"
	"crypto/sha512"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// A compaction reads the entire log, and fails if an append interferes. The pause between attempts
// grows with the log, so that a busy log takes the same share of the CPU at any length.
const (
	compactPause  = 4 * time.Second
	bytesPerPause = 256 << 10
)

// compactLater starts a background job that runs Compact, if the replicas of the log differ or if
// the log consists mostly of superseded entries.
func (j *Journal) compactLater() {
	s := j.all.store
	if s.opt.NoCompaction {
		return
	}
	j.mu.Lock()
	var length, longest uint64
	differ := false
	for _, c := range j.copies {
		length += c.Used
		longest = max(longest, c.Used)
		differ = differ || c.fresh && c.Used != j.copies[0].Used
	}
	names, bytes := j.state.Size()
	live := uint64(16*names + bytes)
	needsRepair := differ && length != j.compactedLength
	isBloated := longest > quorum.CompactMin && longest > 2*live && length > j.compactedLength+j.compactedLength/4
	wanted := !j.compacting && (needsRepair || isBloated) && !time.Now().Before(j.compactAfter)
	j.compacting = j.compacting || wanted
	j.mu.Unlock()
	if !wanted {
		return
	}
	done := func(length uint64) {
		j.mu.Lock()
		j.compacting = false
		j.compactAfter = time.Now().Add(time.Duration(longest/bytesPerPause) * compactPause)
		if length > 0 {
			j.compactedLength = length
		}
		j.mu.Unlock()
		s.compactions.Add(-1)
	}
	if s.compactions.Add(1) > quorum.MaxCompactions || s.groups.Tasks.Closed() {
		done(0)
		return
	}
	maxWait := compactDelay
	if longest >= bytesPerPause {
		maxWait = maxCompactDelay
	}
	s.groups.Tasks.Start(maxWait+s.opt.Timeout, func(ctx context.Context) {
		length := uint64(0)
		defer func() { done(length) }()
		if j.awaitIdle(ctx, maxWait) != nil {
			return
		}
		var err error
		if length, err = j.Compact(ctx, worthCompacting); err != nil && ctx.Err() == nil {
			s.groups.Warn("tidy "+j.key, "cannot repair or compact a list; will retry", "list", j.key, "error", err)
		}
	})
}

// A compaction waits briefly, so that it covers several changes. That of a long log also waits for
// the end of a burst of appends, because its next attempt would be much later.
const (
	compactDelay    = time.Second
	maxCompactDelay = time.Minute
)

// awaitIdle waits until no reader has found new entries for compactDelay, or for the given time.
func (j *Journal) awaitIdle(ctx context.Context, maxWait time.Duration) error {
	for range maxWait / compactDelay {
		before := j.length()
		if err := sleep.For(ctx, compactDelay); err != nil {
			return err
		}
		if j.length() == before {
			return nil
		}
	}
	return nil
}

func worthCompacting(before, after int) bool {
	return before >= quorum.CompactMin && after <= before/2
}

// Compact repairs and compacts the replicas of the log, and returns their resulting total length.
// If a replica lacks entries, Compact appends them, and leaves the compaction to a later call. It
// compacts any other replica if isWorthwhile returns true for the replica's length in bytes before
// and after compaction.
//
// A replica is replaced by compare-and-swap, so no concurrent append is lost.
//
// Compaction is also safe for a Journal that reads the log incrementally. The Journal checks that
// the last entry that it has read is still at the same offset. Compaction only removes entries, so
// in that case nothing before the offset has changed. Otherwise, the Journal reads the log again
// from the beginning.
func (j *Journal) Compact(ctx context.Context, isWorthwhile func(before, after int) bool) (length uint64, err error) {
	return j.all.compact(ctx, j, isWorthwhile)
}

// compactFunc implements Journal.Compact for one kind of log.
type compactFunc func(ctx context.Context, j *Journal, isWorthwhile func(before, after int) bool) (length uint64, err error)

// logKind describes how the logs of one kind are stored and decoded.
type logKind[S State[S]] struct {
	groups *quorum.Groups
	flags  uint64
	empty  func(key string) S
}

func (k logKind[S]) compact(ctx context.Context, key string, isWorthwhile func(before, after int) bool) (length uint64, err error) {
	gs := k.groups
	logs, err := gs.ReadLog(ctx, key, len(gs.IDs))
	if err != nil {
		return 0, err
	}
	states := make([]S, len(logs))
	isDamaged := make([]bool, len(gs.IDs))
	for i, log := range logs {
		states[i] = k.empty(key)
		used, _, hasGap := states[i].Add(log.Value)
		isDamaged[log.Index] = hasGap || used < len(log.Value)
	}
	// The invalid bytes are the only evidence that a log has lost entries, so they must stay.
	if quorum.MayLackWrites(gs, logs, func(log quorum.Answer[[]byte]) bool { return isDamaged[log.Index] }) {
		return 0, listDamaged(key)
	}
	merged := states[0]
	if len(logs) > 1 {
		merged = k.empty(key)
		for _, log := range logs {
			merged.Add(log.Value)
		}
	}
	old := gs.ForgetBefore()
	// A tombstone may be dropped only if it is old, every group has answered, and no replica still
	// lists the name.
	canDrop := func(name string, gone format.Timestamp) bool {
		return gone <= old && len(logs) == len(gs.IDs) && !slices.ContainsFunc(states, func(s S) bool { return s.Has(name) })
	}
	for i, log := range logs {
		group := gs.IDs[log.Index]
		w := kv.Write{Timestamp: gs.Clock.Next(), Flags: k.flags}
		if lacks := states[i].Lacks(merged); len(lacks) > 0 {
			w.Data, w.Append = [][]byte{lacks}, true
			if err := gs.Store.Write(ctx, group, key, w); err != nil {
				gs.Failed(group, err)
			} else {
				gs.Repaired(group, quorum.RepairedList)
			}
			length += uint64(len(log.Value) + len(lacks))
			continue // compaction of this replica is left to the next call
		}
		kept := states[i].Compacted(log.Value, canDrop)
		if len(kept) == len(log.Value) || !isWorthwhile(len(log.Value), len(kept)) {
			length += uint64(len(log.Value))
			continue
		}
		sum := sha512.Sum512(log.Value)
		w.Data, w.IfSum = [][]byte{kept}, &sum
		if err := gs.Store.Write(ctx, group, key, w); err != nil && !kv.IsConflict(err) {
			return 0, err
		}
		length += uint64(len(kept))
	}
	return length, nil
}

// Joined merges replicas of a log into one log. It keeps tombstones, because otherwise a group that
// missed the removal of a name could bring that name back.
func Joined[S State[S]](key string, empty func(key string) S, copies ...[]byte) []byte {
	all, kept := empty(key), empty(key)
	log := slices.Concat(copies...)
	all.Add(log)
	log = all.Compacted(log, func(string, format.Timestamp) bool { return false })
	kept.Add(log)
	return append(log, kept.Lacks(all)...)
}
