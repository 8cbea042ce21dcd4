package replicated

import (
	"context"
	"iter"
	"sync"
	"time"
)

// hedgeAfter is how long a reader waits for one machine before it asks the next as well.
const hedgeAfter = time.Second

// answer is what a machine has returned.
type answer[T any] struct {
	member uint64
	value  T
	err    error
}

// hedged asks the members in order, and yields their answers as they arrive. It asks the next member
// after each answer, or after waiting for patience. Ending the loop cancels the remaining calls.
func hedged[T any](ctx context.Context, members []uint64, patience time.Duration, ask func(context.Context, uint64) (T, error)) iter.Seq[answer[T]] {
	return func(yield func(answer[T]) bool) {
		var calls sync.WaitGroup
		defer calls.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		answers := make(chan answer[T], len(members))
		for asked, answered := 0, 0; answered < len(members); {
			var slow <-chan time.Time
			if asked < len(members) {
				m := members[asked]
				asked++
				calls.Go(func() {
					v, err := ask(ctx, m)
					answers <- answer[T]{m, v, err}
				})
				slow = time.After(patience)
			}
			select {
			case a := <-answers:
				answered++
				if !yield(a) {
					return
				}
			case <-slow:
			}
		}
	}
}
