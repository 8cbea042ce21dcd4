package throttle

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDutyPausesHalfOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock is simulated
		var duty Duty
		var workers sync.WaitGroup
		start := time.Now()
		for range 3 {
			workers.Go(func() {
				for range 1000 {
					if err := duty.Wait(t.Context()); err != nil {
						t.Error(err)
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		workers.Wait()
		require.InDelta(t, 2, time.Since(start).Seconds(), 0.1)
	})
}

func TestDutyPausesOnlyWhileOthersWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock is simulated
		for idle, seconds := range map[bool]float64{true: 1, false: 2} {
			duty := Duty{Idle: func(context.Context) bool { return idle }}
			start := time.Now()
			for range 1000 {
				require.NoError(t, duty.Wait(t.Context()))
				time.Sleep(time.Millisecond)
			}
			require.InDelta(t, seconds, time.Since(start).Seconds(), 0.1)
		}
	})
}
