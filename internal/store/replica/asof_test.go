package replica

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestReadTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx := AsOf(t.Context(), began)
		time.Sleep(maxAge)
		require.Equal(t, began, ReadTime(ctx))
		require.Equal(t, time.Now(), ReadTime(t.Context()))
		time.Sleep(time.Hour)
		require.Equal(t, time.Now().Add(-maxAge), ReadTime(ctx))
	})
}

// A shared read uses the latest ReadTime of its callers.
func TestSharedReadTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs := &Groups{Life: newLifetime(), opt: Options{Timeout: time.Minute}}
		defer gs.Life.Close()
		var shared SharedReads
		asked := make(chan time.Time)
		start := time.Now()
		for _, ms := range []time.Duration{30, 10, 20} {
			go func() {
				assert.NoError(t, shared.Do(AsOf(t.Context(), start.Add(-ms*time.Millisecond)), gs, func(ctx context.Context) error {
					asked <- ReadTime(ctx)
					return nil
				}))
			}()
			synctest.Wait()
		}
		require.Equal(t, start.Add(-30*time.Millisecond), <-asked)
		require.Equal(t, start.Add(-10*time.Millisecond), <-asked)
	})
}
