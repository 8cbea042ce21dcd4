package replicated

import (
	"context"
	"iter"
	"sync"
	"time"
)

// hedgeAfter is how long a read waits for one member before it also asks the next.
const hedgeAfter = time.Second

// answer is the response of one member.
type answer[T any] struct {
	member uint64
	value  T
	err    error
}

// hedged sends a hedged request, and yields the answers as they arrive. It starts by asking the
// first member. It asks the next member whenever the delay passes without an answer, or the caller
// continues iterating after an answer. When the caller stops, the remaining calls are canceled.
func hedged[T any](ctx context.Context, members []uint64, delay time.Duration, ask func(context.Context, uint64) (T, error)) iter.Seq[answer[T]] {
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
				slow = time.After(delay)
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
