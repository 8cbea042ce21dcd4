package registry

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// hungBackup ignores contexts, as a hung disk does.
type hungBackup struct {
	recovered chan struct{}
	calls     atomic.Int32
}

func (b *hungBackup) LeadsAlone() bool { return false }

func (b *hungBackup) OwnsBucket(context.Context) (bool, error) {
	b.calls.Add(1)
	<-b.recovered
	return false, nil
}

// The time is simulated, so a Close without a deadline fails as a deadlock.
func TestCloseAbandonsAHungTrail(t *testing.T) {
	for name, runTime := range map[string]time.Duration{"in the last upload": 0, "in an earlier upload": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				h := &Registry{log: slog.New(slog.NewTextHandler(&log, nil)), trailDir: trail.Dir{Path: filepath.Join(t.TempDir(), "audit")}}
				h.Trail = trail.NewWriter(h.trailDir, "", func() bool { return false })
				backup := &hungBackup{recovered: make(chan struct{})}
				defer close(backup.recovered)
				keeper := &trail.Keeper{Writer: h.Trail, Keep: time.Hour, IsPaused: func(context.Context) bool { return true }, Backup: backup}
				h.startKeeper(keeper, task.NewRunner(nil).Task("trail"))
				synctest.Wait()
				h.Trail.Record(access.Record{Time: time.Now(), Action: access.Push})
				time.Sleep(runTime)

				began := time.Now()
				h.Close()
				require.LessOrEqual(t, time.Since(began), finalUploadTimeout+time.Second)
				require.EqualValues(t, 1, backup.calls.Load(), "a Keeper is not safe for concurrent use")
				require.Contains(t, log.String(), "the audit trail does not answer")
			})
		})
	}
}
