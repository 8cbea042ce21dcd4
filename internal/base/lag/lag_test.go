package lag_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/lag"
)

var errLate = errors.New("late")

// The clock of synctest stands still while any goroutine can run, so the process never lags.
func TestIdleProcessExpiresOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := lag.WithTimeout(t.Context(), 5*time.Second, errLate)
		defer cancel()
		child, cancelChild := context.WithCancel(ctx)
		defer cancelChild()
		require.NoError(t, ctx.Err())
		<-child.Done()
		require.Equal(t, 5*time.Second, time.Since(began))
		require.Equal(t, context.DeadlineExceeded, ctx.Err())
		require.Equal(t, errLate, context.Cause(ctx))
		require.Equal(t, errLate, context.Cause(child))
	})
}

func TestCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancelParent := context.WithCancel(t.Context())
		first, cancelFirst := lag.WithTimeout(parent, time.Second, errLate)
		second, cancelSecond := lag.WithTimeout(parent, time.Second, errLate)
		defer cancelSecond()
		cancelFirst()
		require.NoError(t, second.Err())
		cancelParent()
		time.Sleep(time.Minute)
		for _, ctx := range []context.Context{first, second} {
			require.Equal(t, context.Canceled, ctx.Err())
			require.Equal(t, context.Canceled, context.Cause(ctx))
		}
	})
}

func TestDeadlineOfParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancelParent := context.WithTimeout(t.Context(), time.Second)
		defer cancelParent()
		ctx, cancel := lag.WithTimeout(parent, time.Minute, errLate)
		defer cancel()
		<-ctx.Done()
		require.Equal(t, context.DeadlineExceeded, ctx.Err())
		require.Equal(t, context.DeadlineExceeded, context.Cause(ctx))
	})
}
