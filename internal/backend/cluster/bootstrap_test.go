package cluster

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Only one machine fills its directory before the cluster forms, even if another machine is
// meanwhile replaced by one with a lower ID.
func TestOneMachinePreparesTheCluster(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		var calls atomic.Int64
		s.beforeForming = func(ctx context.Context, _ string, disk *local.KV) error {
			calls.Add(1)
			return errors.Join(sleep.For(ctx, 20*time.Second), writeChunk(ctx, disk, 0), writeRecord(ctx, disk, 0))
		}
		setID := func(name string, member ID) {
			s.dirs[name] = s.newDir()
			require.NoError(t, (&identity{Member: member}).save(s.dirs[name]))
		}
		for i, name := range s.names {
			setID(name, ID(10+i))
		}
		var others sync.WaitGroup
		for _, name := range s.names[:2] {
			dir := s.dirs[name]
			others.Go(func() { require.NoError(t, s.startOn(t.Context(), dir, name, s.names)) })
		}
		replaced := s.names[2]
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		require.ErrorIs(t, s.start(ctx, replaced, s.names...), context.DeadlineExceeded)
		setID(replaced, 1)
		s.restart(replaced, s.names...)
		others.Wait()

		require.EqualValues(t, 1, calls.Load())
		s.requireComplete(s.names...)
		for _, name := range s.names {
			s.requireWritten(name, 1)
		}
	})
}
