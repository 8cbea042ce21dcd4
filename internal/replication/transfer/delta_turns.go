package transfer

import (
	"context"
	"errors"
	"slices"
	"sync"
)

const (
	// maxTurns is how many deltas are decoded at once.
	maxTurns = 2
	// A layer never waits for one that is more than maxWaitRatio times as large.
	maxWaitRatio = 4
)

var errNoTurn = errors.New("much larger layers hold the turns for deltas")

// Turns limits the concurrent deltas of the Copiers that share it to two. Each Copier normally
// takes only one turn, so that it does not make its source busy. Layers get their turns in order,
// but never wait for a much larger layer: they take the second turn, or else travel whole.
//
// The zero value is ready to use, and is safe for concurrent use.
type Turns struct {
	mu               sync.Mutex
	holders, waiters []*turn
}

type turn struct {
	copier  *Copier
	size    int64
	verdict chan error
}

// await waits for a turn for a layer of the given size, or fails with errNoTurn. The function that
// ends the turn may be called repeatedly.
func (t *Turns) await(ctx context.Context, c *Copier, size int64) (end func(), err error) {
	own := &turn{copier: c, size: size, verdict: make(chan error, 1)}
	t.change(func() { t.waiters = append(t.waiters, own) })
	end = func() {
		isOwn := func(other *turn) bool { return other == own }
		t.change(func() {
			t.holders = slices.DeleteFunc(t.holders, isOwn)
			t.waiters = slices.DeleteFunc(t.waiters, isOwn)
		})
	}
	select {
	case err := <-own.verdict:
		return end, err
	case <-ctx.Done():
		end()
		return nil, context.Cause(ctx)
	}
}

// change applies a change, and then gives a verdict to each waiter that need not wait any longer.
func (t *Turns) change(apply func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	apply()
	var remaining []*turn
	for _, w := range t.waiters {
		switch {
		case t.mustWait(w):
			remaining = append(remaining, w)
		case len(t.holders) == maxTurns:
			w.verdict <- errNoTurn
		default:
			t.holders = append(t.holders, w)
			w.verdict <- nil
		}
	}
	t.waiters = remaining
}

func (t *Turns) mustWait(w *turn) bool {
	return slices.ContainsFunc(t.holders, func(holder *turn) bool {
		isInTheWay := holder.copier == w.copier || len(t.holders) == maxTurns
		return isInTheWay && w.size >= holder.size/maxWaitRatio
	})
}
