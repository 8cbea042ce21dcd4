package transfer

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Twenty concurrent copies pass through a disk that holds three of them, and that a slow bucket
// empties.
func TestCopiesWaitForEviction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const disk, image = 35, 10
		var used, stored atomic.Int64
		room := &Room{
			Free:    func() int64 { return disk - used.Load() },
			Backlog: func(context.Context) (bool, bool) { return true, stored.Load() > 0 },
		}
		var copies sync.WaitGroup
		for range 20 {
			copies.Go(func() {
				release, err := room.admit(t.Context(), image)
				assert.NoError(t, err)
				time.Sleep(time.Second)
				assert.LessOrEqual(t, used.Add(image), int64(disk), "the disk overflows")
				stored.Add(image)
				release()
			})
		}
		for range 20 {
			time.Sleep(maxIdleWait + 30*time.Second)
			stored.Add(-image)
			used.Add(-image)
		}
		copies.Wait()
	})
}

func TestWaitForRoomEnds(t *testing.T) {
	for _, c := range []struct {
		name              string
		evicts, uploading bool
		first, second     time.Duration
	}{
		{"no registry is running", false, false, 0, 0},
		{"nothing is left to evict", true, false, maxIdleWait, 0},
		{"the bucket is down", true, true, maxRoomWait, maxRoomWait},
	} {
		synctest.Test(t, func(t *testing.T) {
			room := &Room{Free: func() int64 { return 0 }, Backlog: func(context.Context) (bool, bool) { return c.evicts, c.uploading }}
			for _, want := range []time.Duration{c.first, c.second} {
				began := time.Now() // a fake clock
				release, err := room.admit(t.Context(), 1)
				require.NoError(t, err)
				release()
				require.Equal(t, want, time.Since(began).Truncate(time.Second), c.name)
			}
		})
	}
}
