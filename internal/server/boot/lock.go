package boot

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	lockTimeout  = 2 * time.Minute
	lockInterval = 250 * time.Millisecond
	waitsForLock = "the registry waits for another process to release its volume"
)

// awaitLock retries open while the data directory is in use. Distribution needs no lock, so its
// deployments stop the old container only after the new one has passed its probes.
func (l *Loader) awaitLock(ctx context.Context, open func() (*backend.Storage, error)) (*backend.Storage, error) {
	deadline := time.Now().Add(lockTimeout)
	for attempt := 0; ; attempt++ {
		storage, err := open()
		if !errors.As(err, new(*node.InUseError)) {
			return storage, err
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("another registry still uses %s after %v; run one replica, and stop it before its successor starts "+
				"(in Kubernetes, set replicas: 1 and strategy.type: Recreate)", l.settings.Storage.Embedded, lockTimeout)
		}
		if attempt == 0 {
			l.starting.sayNow(waitsForLock)
			l.log.Info(waitsForLock)
		}
		if err := sleep.For(ctx, lockInterval); err != nil {
			return nil, err
		}
	}
}
