package throttle

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRequestLargerThanBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		require.NoError(t, New(0, 100).Wait(t.Context(), 1<<30))
		require.Zero(t, time.Since(start), "a rate of 0 means no limit")

		l := New(100, 100)
		require.NoError(t, l.Wait(t.Context(), 1100))
		require.Equal(t, 10*time.Second, time.Since(start))

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, l.Wait(ctx, 1), context.Canceled)
	})
}
