package ctxlock

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCanceledWaiterDoesNotTakeTheLock(t *testing.T) {
	m := New()
	m.Lock()
	require.False(t, m.TryLock())

	cause := errors.New("shutting down")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	require.ErrorIs(t, m.LockContext(ctx), cause)

	m.Unlock()
	require.NoError(t, m.LockContext(t.Context()))
	m.Unlock()
	require.True(t, m.TryLock())
}
