package loop

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPausesFollowRoundsAndStopWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var finished []float64
		stop := Start(t.Context(), func(ctx context.Context) {
			for range NowAndEvery(ctx, time.Second) {
				time.Sleep(10 * time.Second)
				finished = append(finished, time.Since(began).Seconds())
			}
		})
		time.Sleep(25 * time.Second)
		stop()
		stop()
		require.Equal(t, []float64{10, 21, 32}, finished)
	})
}

func TestLoopEndsWithBreakOrContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		began := time.Now()
		for range Every(ctx, time.Minute) {
			break
		}
		require.Equal(t, time.Minute, time.Since(began))
		cancel()
		for range NowAndEvery(ctx, time.Minute) {
			t.Fatal("a round ran after the end of the context")
		}
	})
}
