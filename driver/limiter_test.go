package driver_test

import (
	"context"
	"sync"
	"testing"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// silence blocks all reads from the only node of a cluster until stop is called.
func silence(c *ellipticstest.Cluster) (f *ellipticstest.Failure, stop func()) {
	f = c.Fail(0, wire.CmdRead, -1, node.Fault{Drop: true})
	return f, f.Stop
}

// An operation that waits because of maxthreads fails when its context ends. The method Name, which
// Distribution calls all the time, never waits.
func TestMaxThreadsWaitHonorsContext(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	c := ellipticstest.Start(t)
	d := open(t, c, map[string]any{"maxthreads": 1, "waittimeout": "1h"})
	put(t, d, "/f")
	failure, stop := silence(c)
	defer stop()
	slow, cancelSlow := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancelSlow()
	wg.Go(func() { _, _ = d.Stat(slow, "/f") })
	require.Eventually(t, func() bool { return failure.Hits() > 0 }, 10*time.Second, time.Millisecond)

	require.Equal(t, driver.Name, d.Name())
	for name, op := range operations(d) {
		if name == "PutContent" {
			continue // must succeed even if the client has disconnected
		}
		for _, path := range []string{"/f", upload(1, "data")} {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
			err := op(ctx, path)
			cancel()
			require.ErrorContains(t, err, context.DeadlineExceeded.Error(), "%s %s", name, path)
		}
	}
	require.EqualValues(t, 1, failure.Hits(), "an operation did not wait")

	stop()
	cancelSlow()
	_, err := d.Stat(context.Background(), "/f")
	require.NoError(t, err, "the slot must be released")
}

// A walk must not block the operations of its callback.
func TestWalkHoldsNoThreadSlot(t *testing.T) {
	t.Parallel()
	d := open(t, ellipticstest.Start(t), map[string]any{"maxthreads": 1})
	put(t, d, "/r/a/1", "/r/b/1", "/r/c/1")
	got, err := walk(d, "/r", "", func(fi storagedriver.FileInfo) error {
		if fi.IsDir() {
			return nil
		}
		_, err := d.GetContent(context.Background(), fi.Path())
		return err
	})
	require.NoError(t, err)
	require.Len(t, got, 6)
}
