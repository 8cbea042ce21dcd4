package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// errPending is the error of a group that had not answered when the outcome of the operation was
// decided. The request to that group is still running.
var errPending = errors.New("still waiting for an answer")

// Answer is the result of a read from one group. The callback that performs the read must report a
// missing key in Value and not as an error, because "not found" is an answer that counts toward the
// quorum.
type Answer[T any] struct {
	Index     int // the group's index in Groups.IDs
	Value     T
	syncState kv.SyncState
	err       error
}

// Ask performs a quorum read by calling read for every group. A quorum is Groups.Need answers, of
// which enough come from groups that are in sync (see kv.SyncTracker). Without a quorum, Ask
// returns a *Error.
//
// Ask returns as soon as it has a quorum whose answers satisfy isEnough. If isEnough is nil or
// returns false, Ask waits up to StraggleGrace for the remaining groups that are not lagging.
// Groups that have not answered are absent from the result.
//
// A majority normally suffices, because it includes a group that has stored the latest acknowledged
// write. The extra wait helps if that group has lost its copy unnoticed. Callers therefore use
// isEnough to reject answers that differ or are all empty.
func Ask[T any](ctx context.Context, gs *Groups, read func(ctx context.Context, group uint32) (T, error), isEnough func([]Answer[T]) bool) ([]Answer[T], error) {
	return AskN(ctx, gs, gs.Need, read, isEnough)
}

// AskN is like Ask, but waits for wantAnswers answers. If groups fail, AskN returns fewer answers,
// provided that the answers still form a quorum.
func AskN[T any](ctx context.Context, gs *Groups, wantAnswers int, read func(ctx context.Context, group uint32) (T, error), isEnough func([]Answer[T]) bool) ([]Answer[T], error) {
	return ask(ctx, gs, wantAnswers, gs.all, read, isEnough)
}

// ask is like AskN, but initially queries only the groups in firstIndexes. It queries the remaining
// groups if one of the initial groups fails or is slow, or if isEnough rejects the answers.
func ask[T any](ctx context.Context, gs *Groups, wantAnswers int, firstIndexes []int, read func(ctx context.Context, group uint32) (T, error), isEnough func([]Answer[T]) bool) ([]Answer[T], error) {
	if len(gs.IDs) == 1 {
		v, err := read(ctx, gs.IDs[0])
		if err != nil {
			return nil, gs.quorumError(ctx, &gs.counts.readFailures, 0, []error{err})
		}
		return []Answer[T]{{Value: v}}, nil
	}
	answers, errs := askOnce(ctx, gs, wantAnswers, firstIndexes, read, isEnough)
	if slices.Contains(errs, ErrBackfilling) && gs.refreshQuorum(ctx) {
		answers, errs = askOnce(ctx, gs, wantAnswers, gs.all, read, isEnough)
	}
	if errs != nil {
		return nil, gs.quorumError(ctx, &gs.counts.readFailures, len(answers), errs)
	}
	return answers, nil
}

// askOnce makes one attempt at a quorum read. If the attempt fails, askOnce returns the usable
// answers that it did receive, and the error of each group.
func askOnce[T any](
	ctx context.Context, gs *Groups, wantAnswers int, firstIndexes []int,
	read func(ctx context.Context, group uint32) (T, error), isEnough func([]Answer[T]) bool,
) (good []Answer[T], failed []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	gs.health.running.Add(1)
	defer gs.health.running.Add(-1)
	ch := make(chan Answer[T], len(gs.IDs))
	race := newRace(gs.health)
	begin := func(groups []int) {
		for _, i := range groups {
			if race.hasStarted(i) {
				continue
			}
			race.start(i)
			gs.Tasks.Begin()
			go func() {
				defer gs.Tasks.End()
				kv.GrowStack()
				v, m, err := readWithSyncState(ctx, gs, i, read)
				ch <- Answer[T]{i, v, m, err}
			}()
		}
	}
	begin(firstIndexes)
	var slow <-chan time.Time
	if len(firstIndexes) < len(gs.IDs) {
		t := time.NewTimer(recordHedgeDelay)
		defer t.Stop()
		slow = t.C
	}
	errs := make([]error, len(gs.IDs))
	for i := range errs {
		errs[i] = errPending
	}
	defer race.end(errs)
	good = make([]Answer[T], 0, len(gs.IDs))
	var grace <-chan time.Time
	for answers := 0; answers < len(gs.IDs); {
		select {
		case a := <-ch:
			answers++
			errs[a.Index] = a.err
			if a.err != nil {
				gs.Failed(gs.IDs[a.Index], a.err)
				begin(gs.all)
				break
			}
			gs.health.answeredInTime(a.Index)
			race.answered(a.Index)
			good = append(good, a)
		case <-slow:
			slow = nil
			for _, i := range firstIndexes {
				if errors.Is(errs[i], errPending) {
					gs.health.slowRecordRead(i)
				}
			}
			begin(gs.all)
			continue
		case <-grace:
			gs.markLate(errs)
			return good, nil
		case <-ctx.Done():
			return good, errs
		}
		if len(good) < wantAnswers {
			continue
		}
		if !answersInSync(gs, good) {
			begin(gs.all)
			continue
		}
		if isEnough != nil && isEnough(good) || gs.onlyLagging(errs) {
			return good, nil
		}
		begin(gs.all)
		if grace == nil {
			t := time.NewTimer(StraggleGrace)
			defer t.Stop()
			grace = t.C
		}
	}
	if answersInSync(gs, good) {
		if len(good) >= gs.Need { // fewer answers than requested, but enough for a quorum
			return good, nil
		}
	} else {
		good = slices.DeleteFunc(good, func(a Answer[T]) bool {
			if gs.trust().counts(a.syncState) {
				return false
			}
			errs[a.Index] = ErrBackfilling
			return true
		})
	}
	return good, errs
}

// Write performs a quorum write by calling write for every group. Once Groups.Need groups have
// succeeded, it waits up to StraggleGrace for the remaining groups, and then returns nil. It
// returns a *Error as soon as a quorum is impossible. Canceling ctx ends the wait, but not the
// writes. The argument size is the number of bytes that the write keeps in memory. If done is not
// nil, it is called when the last request has ended, which may be after Write has returned.
func (gs *Groups) Write(ctx context.Context, size int, write func(ctx context.Context, group uint32) error, done func()) error {
	return gs.write(ctx, ordinaryWrite, size, write, done)
}

// writeKind determines what happens if a group does not get a write.
type writeKind int

const (
	ordinaryWrite writeKind = iota // The miss is counted, and the writer entry covers it after a crash.
	readRepair                     // The miss is counted, but a process that only reads has no entry.
	bookkeeping                    // Nothing happens, because a vote or a writer entry needs no copy.
)

func (gs *Groups) write(ctx context.Context, kind writeKind, size int, write func(ctx context.Context, group uint32) error, done func()) error {
	return gs.writeParts(ctx, kind, 1, size, func(ctx context.Context, group uint32, errs []error) { errs[0] = write(ctx, group) }, done)[0]
}

// partWrite is the outcome of one of the writes in a batch; see writeParts.
type partWrite struct {
	ok, failed int
	errs       []error // each group's error for this write, indexed like Groups.IDs
}

// writeParts is like Write, but for a batch of n writes, called parts. The callback sendBatch must
// send the entire batch to one group, and store the error of each part in errs. Each part needs its
// own quorum, and different parts may reach a quorum with different groups. writeParts blocks until
// the outcome of every part is known.
func (gs *Groups) writeParts(
	ctx context.Context, kind writeKind, n, size int,
	sendBatch func(ctx context.Context, group uint32, errs []error), done func(),
) []error {
	if len(gs.IDs) == 1 {
		errs := make([]error, n)
		sendBatch(ctx, gs.IDs[0], errs)
		if done != nil {
			done()
		}
		for i, err := range errs {
			if err != nil {
				errs[i] = gs.quorumError(ctx, &gs.counts.writeFailures, 0, []error{err})
			}
		}
		return errs
	}
	if err := gs.ensureBootstrapped(ctx); err != nil {
		if done != nil {
			done()
		}
		return slices.Repeat([]error{err}, n)
	}
	if kind == ordinaryWrite {
		gs.beginWriting(ctx)
	}
	gs.health.running.Add(1)
	defer gs.health.running.Add(-1)
	type result struct {
		group int
		errs  []error // the group's error for each write of the batch
	}
	ch := make(chan result, len(gs.IDs))
	undecided, decide := context.WithCancel(ctx)
	defer decide()
	gs.Tasks.Begin()
	go func() {
		defer gs.Tasks.End()
		// Detach from the caller's context, because the end of that context must not cancel writes
		// that are still in progress.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), gs.opt.Timeout)
		defer cancel()
		keep := context.AfterFunc(gs.Tasks.abandoned, func() {
			<-undecided.Done()
			cancel()
		})
		defer keep()
		var all sync.WaitGroup
		outcome := make([][]error, len(gs.IDs))
		one := func(i int) {
			kv.GrowStack()
			errs := make([]error, n)
			leave, err := gs.queue(ctx, undecided, i, size)
			if err == nil {
				sendBatch(ctx, gs.IDs[i], errs)
				leave()
			}
			for part := range errs {
				if err != nil {
					errs[part] = err
				}
				if errs[part] != nil {
					gs.writeFailed(kind, i, errs[part])
				}
			}
			outcome[i] = errs
			ch <- result{i, errs}
		}
		for i := range gs.IDs[1:] {
			all.Go(func() { one(i + 1) })
		}
		one(0)
		all.Wait()
		if kind != bookkeeping {
			gs.missed(outcome)
		}
		if done != nil {
			done()
		}
	}()
	parts := make([]partWrite, n)
	for i := range parts {
		parts[i].errs = slices.Repeat([]error{errPending}, len(gs.IDs))
	}
	outcome := func() []error {
		errs := make([]error, n)
		for i, p := range parts {
			if p.ok < gs.Need {
				errs[i] = gs.quorumError(ctx, &gs.counts.writeFailures, p.ok, p.errs)
			}
		}
		return errs
	}
	var grace <-chan time.Time
	for answers := 0; ; {
		select {
		case r := <-ch:
			answers++
			for i, err := range r.errs {
				p := &parts[i]
				p.errs[r.group] = err
				if err == nil {
					p.ok++
				} else {
					p.failed++
				}
			}
			if !slices.ContainsFunc(r.errs, isError) {
				gs.health.answeredInTime(r.group)
			}
		case <-grace:
			gs.markLate(parts[0].errs)
			return outcome()
		case <-ctx.Done():
			return outcome()
		}
		decided, failed := true, false
		for _, p := range parts {
			lost := p.failed > len(gs.IDs)-gs.Need
			failed = failed || lost
			decided = decided && (lost || p.ok >= gs.Need)
		}
		if !decided || !failed && gs.awaitsPending(parts[0].errs) {
			continue
		}
		if failed || answers == len(gs.IDs) || gs.onlyLagging(parts[0].errs) {
			return outcome()
		}
		if grace == nil {
			t := time.NewTimer(StraggleGrace)
			defer t.Stop()
			grace = t.C
		}
	}
}

func isError(err error) bool { return err != nil }

// markLate marks as lagging each group that has not answered yet. It is called when StraggleGrace
// has expired.
func (gs *Groups) markLate(errs []error) {
	for i, err := range errs {
		if errors.Is(err, errPending) {
			gs.health.late(i)
		}
	}
}

// onlyLagging reports whether all groups that have not answered yet are known to be lagging.
func (gs *Groups) onlyLagging(errs []error) bool {
	for i, err := range errs {
		if errors.Is(err, errPending) && !gs.health.groups[i].lagging.Load() {
			return false
		}
	}
	return true
}

func (gs *Groups) quorumError(ctx context.Context, count *atomic.Uint64, ok int, errs []error) error {
	gs.failedQuorum(ctx, count, errs)
	if ctx.Err() != nil && ok == 0 && len(errs) == 1 {
		return context.Cause(ctx)
	}
	return &Error{Need: gs.Need, OK: ok, Groups: gs.IDs, Errs: errs}
}
