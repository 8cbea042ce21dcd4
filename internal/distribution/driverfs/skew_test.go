package driverfs

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// With a clock skew of a few minutes, the later write wins. Data from a registry whose clock is an
// hour ahead can be read. Overwriting that data is an error until the clocks agree, because the new
// write would have the older timestamp and would be lost.
func TestClocksThatDiffer(t *testing.T) {
	t.Parallel()
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		ctx := context.Background()
		began := time.Now()
		ahead := 5 * time.Minute
		fast := newTestFS(t, s, store.Options{Now: func() time.Time { return time.Now().Add(ahead) }})
		later := time.Duration(0)
		slow := newTestFS(t, s, store.Options{Now: func() time.Time { return time.Now().Add(later) }})

		for i := range 5 {
			mine, theirs := kvtest.Random(100+i, 1), kvtest.Random(200_000+i, 2)
			require.NoError(t, fast.Put(ctx, "/dir/file", mine))
			mustGet(t, slow, "/dir/file", mine)
			require.NoError(t, slow.Put(ctx, "/dir/file", theirs))
			mustGet(t, fast, "/dir/file", theirs)
			require.NoError(t, fast.Put(ctx, "/dir/other", mine))
			require.NoError(t, slow.Delete(ctx, "/dir"))
			mustNotExist(t, fast, "/dir/file")
			mustNotExist(t, fast, "/dir/other")
		}

		ahead = time.Hour
		data := kvtest.Random(1000, 3)
		require.NoError(t, fast.Put(ctx, "/dir/file", data))
		mustGet(t, slow, "/dir/file", data)
		require.Error(t, slow.Put(ctx, "/dir/file", []byte("lost")))
		require.Error(t, slow.Delete(ctx, "/dir/file"))
		mustGet(t, fast, "/dir/file", data)
		mustGet(t, slow, "/dir/file", data)
		require.NoError(t, slow.Put(ctx, "/dir/new", data))

		later = 55 * time.Minute // the clocks are now within the allowed skew
		require.NoError(t, slow.Put(ctx, "/dir/file", []byte("not lost")))
		mustGet(t, fast, "/dir/file", []byte("not lost"))
		require.Less(t, time.Since(began), time.Minute)
	})
}
