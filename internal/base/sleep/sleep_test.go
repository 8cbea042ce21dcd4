package sleep

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSleepEndsWithDurationOrContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Hour, io.EOF)
		defer cancel()
		start := time.Now()
		require.NoError(t, For(ctx, 0))
		require.NoError(t, For(ctx, time.Minute))
		require.Equal(t, time.Minute, time.Since(start))
		require.ErrorIs(t, For(ctx, 24*time.Hour), io.EOF)
		require.ErrorIs(t, For(ctx, 0), io.EOF)
		require.Equal(t, time.Hour, time.Since(start))
	})
}
