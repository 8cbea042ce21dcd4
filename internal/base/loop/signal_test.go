package loop

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLoopRestsUntilAnEventOrItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var s Signal
		time.AfterFunc(70*time.Second, s.Notify)
		var rounds []float64
		for range OnSignal(t.Context(), &s, time.Second, time.Minute) {
			rounds = append(rounds, time.Since(began).Seconds())
			if len(rounds) == 3 {
				s.Notify()
			}
			if len(rounds) == 5 {
				break
			}
		}
		require.Equal(t, []float64{1, 61, 70, 71, 131}, rounds)
	})
}

func TestNoLoopMissesTheLastEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Signal
		var state atomic.Int64
		var seen [3]atomic.Int64
		for i, signal := range []*Signal{&s, &s, nil} {
			t.Cleanup(Start(t.Context(), func(ctx context.Context) {
				for range OnSignal(ctx, signal, time.Second, time.Hour) {
					seen[i].Store(state.Load())
				}
			}))
		}
		for range 300 {
			var writers sync.WaitGroup
			for range 4 {
				writers.Go(func() {
					state.Add(1)
					s.Notify()
				})
			}
			writers.Wait()
			time.Sleep(2 * time.Second)
			for i := range seen {
				require.Equal(t, state.Load(), seen[i].Load())
			}
		}
	})
}
