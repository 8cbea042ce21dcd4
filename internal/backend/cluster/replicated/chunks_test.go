package replicated_test

import (
	"bytes"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A transfer to a slow member does not keep the writer's buffer in use, and the slow member still
// gets the chunk.
func TestSlowMachineKeepsNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := newMachines(t, 3)
		require.NoError(t, ms.store(1).Member().ReadBarrier(t.Context()))
		slow := make(chan struct{})
		resume := sync.OnceFunc(func() { close(slow) })
		defer resume()
		ms.beforeSendChunk.Store(new(func(to uint64) {
			if to == 3 {
				<-slow
			}
		}))
		key, w := chunk(7)
		want := bytes.Clone(w.Data[0])
		w.Data = [][]byte{w.Data[0][:10], nil, w.Data[0][10:]}
		free := make(chan struct{})
		_, err := ms.store(1).WriteLocal(t.Context(), 1, key, w, func() { close(free) })
		require.NoError(t, err)
		<-free
		for _, part := range w.Data {
			clear(part)
		}
		resume()
		for _, id := range ms.ids() {
			s := ms.store(id)
			require.Eventually(t, func() bool {
				c, err := s.LocalChunk(t.Context(), s.ID(key))
				return err == nil && bytes.Equal(want, c.Data)
			}, time.Minute, time.Millisecond, "machine %d", id)
		}
	})
}

// A member that fails to store a chunk backfills the chunk later. This also works if the failing
// member is the writer. It even works if the failing member compares its chunks before the other
// members have stored the chunk.
func TestFailedChunkWriteIsBackfilled(t *testing.T) {
	for name, failing := range map[string]uint64{"own": 1, "other": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disks, wrap := fullDisks()
				ms := newMachines(t, 3, wrap)
				quiet := func() bool {
					return !slices.ContainsFunc(ms.ids(), func(id uint64) bool { return len(ms.store(id).Missed()) > 0 || !ms.store(id).InSync() })
				}
				require.Eventually(t, quiet, time.Minute, time.Millisecond)
				disks[ms.all[failing].node].noContent.Store(1)
				disks[ms.all[2].node].delay.Store(int64(time.Second))
				disks[ms.all[4-failing].node].delay.Store(int64(time.Second))
				key, w := chunk(7)
				require.NoError(t, ms.store(1).Write(t.Context(), 1, key, w))
				s := ms.store(failing)
				require.Eventually(t, func() bool {
					_, err := s.LocalChunk(t.Context(), s.ID(key))
					return err == nil
				}, 20*time.Second, time.Millisecond)
			})
		})
	}
}
