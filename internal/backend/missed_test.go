package backend

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// slowGroup delays the writes to group 3.
type slowGroup struct {
	*kvtest.Mem
	delay time.Duration
}

func (s slowGroup) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if group == 3 {
		select {
		case <-time.After(s.delay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return s.Mem.Write(ctx, group, key, w)
}

func TestStopRecordsUnfinishedWritesAsMissed(t *testing.T) {
	for delay, wantMarks := range map[time.Duration]int{time.Hour: 1, lastWriteTimeout / 2: 0} {
		synctest.Test(t, func(t *testing.T) {
			groups := kvtest.NewMem(1, 2, 3)
			records, err := store.New(slowGroup{groups, delay}, store.Options{Timeout: time.Minute})
			require.NoError(t, err)
			finish := startMarkingGaps(records.Groups())
			require.NoError(t, records.Save(t.Context(), "tag:a:1", []byte("x")))

			begun := time.Now() // This is the simulated clock.
			finish()
			require.NoError(t, records.Close())
			require.LessOrEqual(t, time.Since(begun), lastWriteTimeout+lastMarkTimeout)
			require.Len(t, groups.Keys(1, "elliptics-registry:missed:3"), wantMarks)
			require.Len(t, groups.Keys(3, "tag:"), 1-wantMarks)
		})
	}
}
