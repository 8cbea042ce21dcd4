package driver

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestTrashWaitsForAWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, groups := t.Context(), kvtest.NewMem(1)
		var ahead atomic.Int64
		open := func(now func() time.Time) *fileDriver {
			d, err := newFileDriver(groups, config.Parameters{Driver: config.Driver{ChunkSize: 64 << 10}}, Options{Now: now})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, d.store.Close()) })
			return d
		}
		run := func(uptime time.Duration) {
			d := open(func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) })
			defer loop.Start(ctx, d.emptyTrashPeriodically)()
			time.Sleep(uptime)
		}
		right := open(time.Now)
		require.NoError(t, right.store.InitTrash(ctx))
		discard := func() {
			require.NoError(t, right.fs.Put(ctx, "/garbage", make([]byte, 200_000)))
			require.NoError(t, right.fs.Delete(ctx, "/garbage"))
		}

		w, err := right.fs.Create(ctx, "/upload")
		require.NoError(t, err)
		content := make([]byte, 200_000)
		_, err = w.Write(content)
		require.NoError(t, err)
		ahead.Store(int64(2 * store.MinContentGrace))
		run(time.Hour)
		require.NoError(t, w.Commit(ctx))
		stored, err := right.fs.Get(ctx, "/upload")
		require.NoError(t, err, "a clock that is wrong for an hour has destroyed a running upload")
		require.Equal(t, content, stored)

		ahead.Store(0)
		chunks := groups.Keys(1, "chunk:")
		discard()
		for range 6 {
			run(30 * time.Minute)
		}
		require.ElementsMatch(t, chunks, groups.Keys(1, "chunk:"), "restarts keep the trash from being emptied")

		discard()
		time.Sleep(48 * time.Hour)
		run(2 * time.Hour)
		require.ElementsMatch(t, chunks, groups.Keys(1, "chunk:"), "cleanup does not resume after downtime")
	})
}
