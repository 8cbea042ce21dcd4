package boot

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

func TestLockIsAwaitedForTwoMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		l := NewLoader(new(config.Settings), nil, NewProgress(nil, log), nil, log)
		lockedFor := func(d time.Duration) error {
			release := time.Now().Add(d)
			_, err := l.awaitLock(t.Context(), func() (*backend.Storage, error) {
				if time.Now().Before(release) {
					return nil, new(node.InUseError)
				}
				return new(backend.Storage), nil
			})
			return err
		}
		require.NoError(t, lockedFor(119*time.Second))
		require.ErrorContains(t, lockedFor(121*time.Second), "replicas: 1")
	})
}
