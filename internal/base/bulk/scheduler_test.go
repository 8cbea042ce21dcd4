package bulk

import (
	"context"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// manualIdle reports an idle processor for each value that the test sends.
type manualIdle chan struct{}

func (m manualIdle) wait()  { <-m }
func (m manualIdle) close() { close(m) }

func useProcessors(t *testing.T, n int) {
	before := runtime.GOMAXPROCS(n)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
}

// waiter is a goroutine that waits for a turn.
type waiter struct {
	cancel   context.CancelFunc
	returned chan struct{}
}

func (w *waiter) hasReturned() bool {
	select {
	case <-w.returned:
		return true
	default:
		return false
	}
}

// For any order of arrivals, cancellations, and idle processors, each idle processor starts exactly
// one turn. It goes to the oldest waiter of a lane, and no lane waits for more than one rotation.
func TestModel(t *testing.T) {
	useProcessors(t, 2)
	seedtest.Run(t, "", 0, 30, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { checkModel(t, rand.New(rand.NewPCG(seed, 0))) })
	})
}

func checkModel(t *testing.T, random *rand.Rand) {
	idle := make(manualIdle)
	s := &Scheduler{idle: idle}
	var queues [lanes][]*waiter
	var passedOver [lanes]int
	for range 200 {
		lane := Lane(random.IntN(int(lanes)))
		wantTurns := 0
		switch action := random.IntN(10); {
		case action < 5:
			ctx, cancel := context.WithCancel(t.Context())
			w := &waiter{cancel: cancel, returned: make(chan struct{})}
			queues[lane] = append(queues[lane], w)
			go func() {
				defer close(w.returned)
				s.await(ctx, lane, standing{})
			}()
		case action == 5 && len(queues[lane]) > 0:
			i := random.IntN(len(queues[lane]))
			queues[lane][i].cancel()
			<-queues[lane][i].returned
			queues[lane] = slices.Delete(queues[lane], i, i+1)
		case len(queues[lane]) > 0:
			idle <- struct{}{}
			wantTurns = 1
		}
		synctest.Wait()

		turns := 0
		for lane, queue := range queues {
			switch {
			case len(queue) == 0:
				passedOver[lane] = 0
			case queue[0].hasReturned():
				turns++
				queues[lane] = queue[1:]
				passedOver[lane] = 0
			default:
				passedOver[lane] += wantTurns
			}
			require.Less(t, passedOver[lane], len(rotation), "lane %d starves", lane)
			require.False(t, slices.ContainsFunc(queues[lane], (*waiter).hasReturned), "a turn was out of order")
			require.Equal(t, len(queues[lane]), s.queues[lane].len(), "a waiter has leaked")
		}
		require.Equal(t, wantTurns, turns)
	}
	s.Close() // synctest fails the test unless all waiters and the dispatcher exit.
}

// A transfer waits only if the transfers could fill all processors, and only once per quantum.
func TestWhenTransfersWait(t *testing.T) {
	for processors, firstToWait := range map[int]int{1: 2, 2: 2, 4: 4} {
		useProcessors(t, processors)
		synctest.Test(t, func(t *testing.T) {
			idle := make(manualIdle)
			s := &Scheduler{idle: idle}
			s.Close()
			var ctx context.Context
			var end func()
			for range firstToWait {
				require.Zero(t, s.Turns(Upload))
				ctx, end = Begin(s.Attach(t.Context(), ""), Upload)
				Yield(ctx)
			}
			require.EqualValues(t, 1, s.Turns(Upload))
			Yield(ctx)
			require.EqualValues(t, 1, s.Turns(Upload), "the turn has not ended yet")
			time.Sleep(quantum)
			Yield(ctx)
			require.EqualValues(t, 2, s.Turns(Upload))
			end()
			require.False(t, s.isContended())
		})
	}
}

func TestBusyProcessorsEarnTurns(t *testing.T) {
	require.Equal(t, 1, turnsAfter(0, 1))
	require.Equal(t, 16, turnsAfter(0, 64), "one dispatcher keeps up with many processors")
	require.Equal(t, 5, turnsAfter(40*quantum, 2), "transfers get their share")
	require.Equal(t, 2*maxBurst, turnsAfter(time.Hour, 2), "a suspended process starts no stampede")
}

func TestWithoutScheduler(t *testing.T) {
	ctx, end := Begin(t.Context(), Download)
	defer end()
	require.Equal(t, t.Context(), ctx)
	Yield(ctx)
	AwaitHandshake(ctx, "")
}

// If the dispatcher waits only for the turns that it has started, a burst dies down, even if each
// turn is much longer than it should be.
func TestBurstsDoNotSustainThemselves(t *testing.T) {
	const turn = 10 * quantum
	for _, processors := range []int{1, 2, 8, 64} {
		n := maxBurst * processors
		for range 20 {
			n = turnsAfter(time.Duration(n)*turn/time.Duration(processors), processors)
		}
		require.Equal(t, turnsAfter(0, processors), n)
	}
}
