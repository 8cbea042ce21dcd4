package ready

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// While the storage is unreachable, concurrent requests share one compatibility check instead of
// each waiting to run a separate check.
func TestRequestsShareCompatibilityCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tests, unreachable := 0, true
		m := NewCompatibilityCheck(func(ctx context.Context) error {
			tests++
			if unreachable {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		})
		ask := func(clients int) {
			began := time.Now()
			var wait sync.WaitGroup
			for i := range clients {
				wait.Go(func() {
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					if i%2 == 0 { // some clients disconnect
						time.AfterFunc(time.Second, cancel)
					}
					if err := m.Run(ctx); (err != nil) != unreachable {
						t.Errorf("error %v; storage unreachable: %t", err, unreachable)
					}
				})
			}
			wait.Wait()
			require.LessOrEqual(t, time.Since(began), compatibilityTimeout)
		}
		ask(100)
		require.Equal(t, 1, tests)
		time.Sleep(time.Second)
		ask(1)
		require.Equal(t, 2, tests)
		unreachable = false
		ask(100)
		ask(100)
		require.Equal(t, 3, tests)
	})
}
