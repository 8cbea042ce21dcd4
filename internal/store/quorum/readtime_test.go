package quorum

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// A shared read uses the latest ReadTime of its callers.
func TestSharedReadTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs := &Groups{Tasks: newTasks(), opt: Options{Timeout: time.Minute}}
		defer gs.Tasks.Close()
		var shared SharedReads
		asked := make(chan time.Time)
		start := time.Now()
		for _, ms := range []time.Duration{30, 10, 20} {
			go func() {
				assert.NoError(t, shared.Do(kv.AsOf(t.Context(), start.Add(-ms*time.Millisecond)), gs, func(ctx context.Context) error {
					asked <- kv.ReadTime(ctx)
					return nil
				}))
			}()
			synctest.Wait()
		}
		require.Equal(t, start.Add(-30*time.Millisecond), <-asked)
		require.Equal(t, start.Add(-10*time.Millisecond), <-asked)
	})
}
