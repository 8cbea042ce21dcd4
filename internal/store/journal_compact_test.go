package store

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Appends keep interfering with the compaction of a busy list. Each attempt reads the entire list,
// so the attempts on a long list must be rare, but must not stop.
func TestCompactionOfLongListIsPaced(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		r := newTestStore(t, groups, Options{})
		for range 1100 {
			require.NoError(t, r.Append(t.Context(), "l", format.Add(fmt.Sprintf("%01000d", 0), r.Now())))
		}
		var attempts atomic.Int32
		groups.SetFaults(func(_ uint32, op, _ string) (before, after error) {
			if op != "write" {
				return nil, nil
			}
			attempts.Add(1)
			return kv.ErrStale, nil
		}, nil)
		for range 60 {
			namesIn(t, r, "l")
			time.Sleep(time.Second)
		}
		require.InDelta(t, 4, attempts.Load(), 1)
	})
}
