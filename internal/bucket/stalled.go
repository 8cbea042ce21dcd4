package bucket

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

// stallTestTimeout limits how long StallProblems waits for the bucket.
const stallTestTimeout = 8 * time.Second

// StallProblems reports a bucket that hangs. A large upload may take many minutes to time out, so
// this sends a small request if the backup lags by more than grace without any error.
func (b *Backup) StallProblems(ctx context.Context, grace time.Duration) []problem.Problem {
	s := b.Status()
	if s.State != StateInSync && s.State != StateCatchingUp || time.Since(s.Synced) <= grace {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, stallTestTimeout)
	defer cancel()
	// The backup reports all other errors itself.
	if _, err := b.bucket.ID(limited); err == nil || !errors.Is(limited.Err(), context.DeadlineExceeded) {
		return nil
	}
	return []problem.Problem{backupBehind.New("The backup in "+s.URL+" is not advancing, because the bucket does not answer.",
		"Check the bucket's endpoint, and the network to it. The backup continues on its own.")}
}
