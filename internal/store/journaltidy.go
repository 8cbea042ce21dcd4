package store

import (
	"context"
	"crypto/sha512"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// tidyLater repairs a log whose copies differ, and compacts one that is mostly
// dead entries, in the background.
func (j *Journal[S]) tidyLater() {
	s := j.all.store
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
	wanted := !j.tidying && (differ && length != j.tidied || longest > replica.CompactMin && longest > 2*live && length > j.tidied+j.tidied/4)
	j.tidying = j.tidying || wanted
	j.mu.Unlock()
	if !wanted {
		return
	}
	done := func(length uint64) {
		j.mu.Lock()
		j.tidying = false
		if length > 0 {
			j.tidied = length
		}
		j.mu.Unlock()
		s.tidying.Add(-1)
	}
	if s.tidying.Add(1) > replica.MaxTidying || s.groups.Life.Closed() {
		done(0)
		return
	}
	const delay = time.Second // gathers several changes
	s.groups.Life.Start(delay+s.opt.Timeout, func(ctx context.Context) {
		length := uint64(0)
		defer func() { done(length) }()
		if sleep.For(ctx, delay) != nil {
			return
		}
		var err error
		if length, err = j.Tidy(ctx, worthCompacting); err != nil && ctx.Err() == nil {
			s.groups.Warn("tidy "+j.key, "could not tidy a list; it is tried again", "list", j.key, "error", err)
		}
	})
}

func worthCompacting(before, after int) bool {
	return before >= replica.CompactMin && after <= before/2
}

// Tidy gives every group the entries that it lacks. A copy that lacks none is replaced by its
// entries that count, if worth agrees to their lengths in bytes. Tidy returns the length of
// all copies afterwards.
//
// The server replaces a copy only if it is unchanged since it was read, so no append is lost.
// The remaining entries keep their order and bytes. A reader that finds the last entry it knows
// at the same place has missed nothing; any other reads the whole log.
func (j *Journal[S]) Tidy(ctx context.Context, worth func(before, after int) bool) (length uint64, err error) {
	gs := j.all.store.groups
	logs, err := gs.ReadLog(ctx, j.key, len(gs.IDs))
	if err != nil {
		return 0, err
	}
	merged := j.all.empty(j.key)
	states := make([]S, len(logs))
	for i, log := range logs {
		states[i] = j.all.empty(j.key)
		states[i].Add(log.Value)
		merged.Add(log.Value)
	}
	old := gs.ForgetBefore()
	forget := func(name string, gone format.Timestamp) bool { // every group must know that the name is gone
		return gone <= old && len(logs) == len(gs.IDs) && !slices.ContainsFunc(states, func(s S) bool { return s.Has(name) })
	}
	for i, log := range logs {
		group := gs.IDs[log.Index]
		w := replica.Write{Timestamp: gs.Clock.Next(), Flags: j.all.flags}
		if lacks := states[i].Lacks(merged); len(lacks) > 0 {
			w.Data, w.Append = [][]byte{lacks}, true
			if err := gs.Store.Write(ctx, group, j.key, w); err != nil {
				gs.Failed(group, err)
			} else {
				gs.Repaired(group, replica.RepairedList)
			}
			length += uint64(len(log.Value) + len(lacks))
			continue // compacted the next time
		}
		kept := states[i].Compacted(log.Value, forget)
		if len(kept) == len(log.Value) || !worth(len(log.Value), len(kept)) {
			length += uint64(len(log.Value))
			continue
		}
		sum := sha512.Sum512(log.Value)
		w.Data, w.IfSum = [][]byte{kept}, &sum
		if err := gs.Store.Write(ctx, group, j.key, w); err != nil && !replica.IsConflict(err) {
			return 0, err
		}
		length += uint64(len(kept))
	}
	return length, nil
}

// Joined merges copies of a log into one. It keeps the entries for dropped names: a group that
// has missed a drop could otherwise bring the name back.
func Joined[S State[S]](key string, empty func(key string) S, copies ...[]byte) []byte {
	all, kept := empty(key), empty(key)
	log := slices.Concat(copies...)
	all.Add(log)
	log = all.Compacted(log, func(string, format.Timestamp) bool { return false })
	kept.Add(log)
	return append(log, kept.Lacks(all)...)
}
