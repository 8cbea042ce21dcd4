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

func TestKeysAreIndependentAndForgotten(t *testing.T) {
	var k Keyed[string]
	unlockA, err := k.Lock(t.Context(), "a")
	require.NoError(t, err)
	unlockB, err := k.Lock(t.Context(), "b")
	require.NoError(t, err)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = k.Lock(canceled, "a")
	require.ErrorIs(t, err, context.Canceled)
	unlockA()
	unlockB()
	require.Empty(t, k.locks)
}
