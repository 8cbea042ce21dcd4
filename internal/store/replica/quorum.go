package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// errPending stands for a group that had not answered when the others had
// decided. Its request goes on.
var errPending = errors.New("still waiting for an answer")

var errBehind = errors.New("too many writes wait for it already; it is brought up to date later")

// Answer is what one group returned. A missing value is an answer, too: a read
// function returns it as a value, not as an error.
type Answer[T any] struct {
	Index  int // of the group in Groups.IDs
	Value  T
	memory Memory
	err    error
}

// Ask sends a read to all groups and returns when a majority (Groups.Need)
// answered, if enough reports that their answers are enough; else it gives the
// other groups StraggleGrace to answer as well. Groups that have not answered
// are absent from the result. With a nil enough it waits for all groups that
// are not known to be slow. The error is a *QuorumError.
//
// A majority holds whatever was acknowledged. More answers are wanted where the
// answers differ, or where none has anything: then one of the groups that
// answered may be behind, and another one may have lost what it had. Groups with a new disk
// are no part of the majority: see Keeper.
func Ask[T any](ctx context.Context, gs *Groups, read func(ctx context.Context, group uint32) (T, error), enough func([]Answer[T]) bool) ([]Answer[T], error) {
	return AskN(ctx, gs, gs.Need, read, enough)
}

// AskN is Ask for the answers of want groups. Fewer will do if they are a
// majority and the others failed.
func AskN[T any](ctx context.Context, gs *Groups, want int, read func(ctx context.Context, group uint32) (T, error), enough func([]Answer[T]) bool) ([]Answer[T], error) {
	return ask(ctx, gs, want, gs.all, read, enough)
}

// ask is AskN that begins with some of the groups. It asks the others when one
// of those fails or is slow, or when their answers are not enough.
func ask[T any](ctx context.Context, gs *Groups, want int, first []int, read func(ctx context.Context, group uint32) (T, error), enough func([]Answer[T]) bool) ([]Answer[T], error) {
	if len(gs.IDs) == 1 {
		v, err := read(ctx, gs.IDs[0])
		if err != nil {
			return nil, gs.quorumError(ctx, &gs.counts.readFailures, 0, []error{err})
		}
		return []Answer[T]{{Value: v}}, nil
	}
	answers, errs := askOnce(ctx, gs, want, first, read, enough)
	if slices.Contains(errs, ErrBackfilling) && gs.countMore(ctx) {
		answers, errs = askOnce(ctx, gs, want, gs.all, read, enough)
	}
	if errs != nil {
		return nil, gs.quorumError(ctx, &gs.counts.readFailures, len(answers), errs)
	}
	return answers, nil
}

// askOnce returns the errors of the groups, and the answers that count, if these are too few.
func askOnce[T any](ctx context.Context, gs *Groups, want int, first []int, read func(ctx context.Context, group uint32) (T, error), enough func([]Answer[T]) bool) (good []Answer[T], failed []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ch := make(chan Answer[T], len(gs.IDs))
	asked := make([]bool, len(gs.IDs))
	begin := func(groups []int) {
		for _, i := range groups {
			if asked[i] {
				continue
			}
			asked[i] = true
			gs.Life.Begin()
			go func() {
				defer gs.Life.End()
				v, m, err := remembering(ctx, gs, i, read)
				ch <- Answer[T]{i, v, m, err}
			}()
		}
	}
	begin(first)
	var slow <-chan time.Time
	if len(first) < len(gs.IDs) {
		t := time.NewTimer(askOthersAfter)
		defer t.Stop()
		slow = t.C
	}
	errs := make([]error, len(gs.IDs))
	for i := range errs {
		errs[i] = errPending
	}
	var patience <-chan time.Time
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
			gs.health.inTime(a.Index)
			good = append(good, a)
		case <-slow:
			slow = nil
			for _, i := range first {
				if errors.Is(errs[i], errPending) {
					gs.health.askLast(i)
				}
			}
			begin(gs.all)
			continue
		case <-patience:
			gs.noteLate(errs)
			return good, nil
		case <-ctx.Done():
			return good, errs
		}
		if len(good) < want {
			continue
		}
		if !remember(gs, good) {
			begin(gs.all)
			continue
		}
		if enough != nil && enough(good) || gs.onlyLate(errs) {
			return good, nil
		}
		begin(gs.all)
		if patience == nil {
			t := time.NewTimer(StraggleGrace)
			defer t.Stop()
			patience = t.C
		}
	}
	if remember(gs, good) {
		if len(good) >= gs.Need { // fewer than wanted, but enough
			return good, nil
		}
	} else {
		good = slices.DeleteFunc(good, func(a Answer[T]) bool {
			if !a.memory.Whole {
				errs[a.Index] = ErrBackfilling
			}
			return !a.memory.Whole
		})
	}
	return good, errs
}

// Write calls write for all groups. It returns nil as soon as a majority
// (Groups.Need) holds what was written and the others had StraggleGrace to
// follow, and a *QuorumError as soon as a majority cannot be had. The end of ctx
// ends the waiting, not the writing. done, if not nil, is called when the last
// request has ended, which may be after Write has returned.
func (gs *Groups) Write(ctx context.Context, write func(ctx context.Context, group uint32) error, done func()) error {
	return gs.writeParts(ctx, 1, func(ctx context.Context, group uint32, errs []error) { errs[0] = write(ctx, group) }, done)[0]
}

// partWrite is the outcome of one part of a write.
type partWrite struct {
	ok, failed int
	errs       []error // of the groups
}

// writeParts is Write for n parts that are sent together: write sets the error
// of each. A part succeeds or fails on its own, with whatever majority has it.
// writeParts returns when all are decided.
func (gs *Groups) writeParts(ctx context.Context, n int, write func(ctx context.Context, group uint32, errs []error), done func()) []error {
	if len(gs.IDs) == 1 {
		errs := make([]error, n)
		write(ctx, gs.IDs[0], errs)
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
	type result struct {
		group int
		errs  []error // of the parts
	}
	ch := make(chan result, len(gs.IDs))
	undecided, decide := context.WithCancel(ctx)
	defer decide()
	gs.Life.Begin()
	go func() {
		defer gs.Life.End()
		// The end of the caller's context must not cancel the writes that are
		// still under way.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), gs.opt.Timeout)
		defer cancel()
		var all sync.WaitGroup
		outcome := make([][]error, len(gs.IDs))
		one := func(i int) {
			errs := make([]error, n)
			leave, err := gs.queue(undecided, i)
			if err == nil {
				write(ctx, gs.IDs[i], errs)
				leave()
			}
			for part := range errs {
				if err != nil {
					errs[part] = err
				}
				if errs[part] != nil {
					gs.Failed(gs.IDs[i], errs[part])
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
		gs.missed(outcome)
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
				gs.health.inTime(r.group)
			}
		case <-grace:
			gs.noteLate(parts[0].errs)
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
		if !decided {
			continue
		}
		if failed || answers == len(gs.IDs) || gs.onlyLate(parts[0].errs) {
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

// queue lets a write to a group begin: at once, or, while too many wait for a
// group that is behind, when one of those has ended. A write whose outcome is
// decided before that is not sent.
func (gs *Groups) queue(undecided context.Context, group int) (leave func(), err error) {
	h := &gs.health.groups[group]
	switch {
	case h.writing.TryAcquire(1):
	case !h.behind.Load():
		return func() {}, nil
	case h.writing.Acquire(undecided, 1) != nil:
		return nil, errBehind
	}
	return func() { h.writing.Release(1) }, nil
}

// noteLate notes which groups had not answered when the others had decided.
func (gs *Groups) noteLate(errs []error) {
	for i, err := range errs {
		if errors.Is(err, errPending) {
			gs.health.late(i)
		}
	}
}

// onlyLate reports whether every group that has not answered was late the last
// time, too.
func (gs *Groups) onlyLate(errs []error) bool {
	for i, err := range errs {
		if errors.Is(err, errPending) && !gs.health.groups[i].behind.Load() {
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
	return &QuorumError{Need: gs.Need, OK: ok, Groups: gs.IDs, Errs: errs}
}
