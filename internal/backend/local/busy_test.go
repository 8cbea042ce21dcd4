package local_test

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
)

// In a process whose run queue takes longer than Options.Timeout, a call that only waits for the
// processor succeeds, and a call that hangs still fails.
func TestLoadIsNotATimeout(t *testing.T) {
	const timeout = time.Millisecond
	n, _, _ := open(t, node.SyncNone)
	s := local.New(n, 1, local.Options{Namespace: "TEST", Timeout: timeout})
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var load sync.WaitGroup
	t.Cleanup(load.Wait)
	for range 3 {
		load.Go(func() {
			for t.Context().Err() == nil {
				for began := time.Now(); time.Since(began) < timeout; {
					continue
				}
				runtime.Gosched()
			}
		})
	}

	require.NoError(t, s.Do(t.Context(), "write", "k", func(ctx context.Context) error {
		for range 5 {
			runtime.Gosched()
		}
		return context.Cause(ctx)
	}))
	require.ErrorIs(t, s.Do(t.Context(), "write", "k", func(ctx context.Context) error {
		<-ctx.Done()
		return context.Cause(ctx)
	}), wire.ErrTimeout)
}
