package driver

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// startProcess returns the files of a driver on simulated groups. Calling kill instead of stop ends
// the process without its last writes.
func startProcess(t *testing.T, groups *kvtest.Mem, mode Mode, p config.Parameters) (fs *driverfs.FS, stop, kill func()) {
	records, err := store.New(groups, store.Options{ChunkSize: 64 << 10})
	require.NoError(t, err)
	stop = sync.OnceFunc(startCatchingUp(records, mode, p, func() uint64 { return 0 }))
	t.Cleanup(stop)
	kill = func() {
		for _, g := range groups.Groups() {
			groups.SetDown(g, true)
			defer groups.SetDown(g, false)
		}
		stop()
	}
	return driverfs.New(records), stop, kill
}

// missUpload completes an upload of four chunks while group 3 is down.
func missUpload(t *testing.T, groups *kvtest.Mem, fs *driverfs.FS) {
	require.NoError(t, fs.Put(t.Context(), "/first", nil))
	synctest.Wait()
	groups.SetDown(3, true)
	require.NoError(t, fs.Put(t.Context(), "/uploads/1", kvtest.Random(300<<10, 1)))
	require.NoError(t, fs.Move(t.Context(), "/uploads/1", "/blobs/1"))
	synctest.Wait()
	groups.SetDown(3, false)
	require.Len(t, groups.Keys(1, "chunk:"), 4)
	require.Empty(t, groups.Keys(3, "chunk:"))
}

func TestWhichDriversCatchUp(t *testing.T) {
	for name, c := range map[string]struct {
		mode   Mode
		rate   *int64
		chunks int
	}{
		"Serve":           {mode: Serve, chunks: 4},
		"catchuprate off": {mode: Serve, rate: new(int64(0))},
		"Collect":         {mode: Collect},
		"Inspect":         {mode: Inspect},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				groups := kvtest.NewMem(1, 2, 3)
				fs, stop, _ := startProcess(t, groups, c.mode, config.Parameters{CatchUpRate: c.rate})
				missUpload(t, groups, fs)
				time.Sleep(time.Minute)
				stop()
				require.Len(t, groups.Keys(3, "chunk:"), c.chunks)

				// Every driver has left a mark for the next registry.
				startProcess(t, groups, Serve, config.Parameters{})
				time.Sleep(time.Minute)
				require.Len(t, groups.Keys(3, "chunk:"), 4)
			})
		})
	}
}

func TestGroupCatchesUpAfterTheWriterWasKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1, 2, 3)
		fs, _, kill := startProcess(t, groups, Serve, config.Parameters{})
		missUpload(t, groups, fs)
		kill()
		require.Empty(t, groups.Keys(1, "elliptics-registry:missed:"))

		startProcess(t, groups, Serve, config.Parameters{})
		time.Sleep(5 * time.Minute)
		require.Len(t, groups.Keys(3, "chunk:"), 4)
	})
}
