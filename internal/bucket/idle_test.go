package bucket_test

import (
	"context"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// singleDisk imitates the storage of a single server, and counts its use.
type singleDisk struct {
	kv.Store
	signal loop.Signal

	mu       sync.Mutex
	volatile map[string][]byte
	writes   int
	wakeups  map[int64]bool // the times of the reads, and of the polls for a full disk
}

func (d *singleDisk) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.wakeups[time.Now().UnixNano()] = true
	if value := d.volatile[key]; value != nil {
		return kv.NewValue(value, uint64(len(value)), func() {}), nil
	}
	return d.Store.Read(ctx, group, key, offset, size)
}

func (d *singleDisk) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer d.signal.Notify()
	d.writes++
	return d.Store.Write(ctx, group, key, w)
}

func (d *singleDisk) setVolatile(key string, value []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.volatile = map[string][]byte{key: value}
}

func (d *singleDisk) lastRefusal() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.wakeups[time.Now().UnixNano()] = true
	return time.Time{}
}

func (d *singleDisk) counts() (writes, wakeups int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writes, len(d.wakeups)
}

// lockedClient lets uploads to the simulated bucket run beside the rounds.
type lockedClient struct {
	s3.Client
	mu sync.Mutex
}

func (c *lockedClient) Put(ctx context.Context, key string, content []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Client.Put(ctx, key, content)
}

func (c *lockedClient) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Client.Get(ctx, key, offset, length)
}

func (c *lockedClient) List(ctx context.Context, prefix string, f func(s3.Object) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Client.List(ctx, prefix, f)
}

func TestIdleServerRests(t *testing.T) {
	longtest.SkipConcurrent(t)
	today := time.Now().Truncate(time.Hour).Add(time.Hour)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(today))
		disk := &singleDisk{Store: imagestest.NewMemStore(1), wakeups: make(map[int64]bool)}
		store := imagestest.NewStore(t, disk, db.Options{})
		b := layout.New(&lockedClient{Client: simClient{newSim(t, 1), nil}})
		defer gc.New(store, gc.Options{Refused: disk.lastRefusal, Refusals: new(loop.Signal)}).Start()()
		backup := bucket.New(store, b, bucket.Options{Exclusive: true, Server: true, Writes: &disk.signal, SetVolatile: disk.setVolatile})
		defer loop.Start(t.Context(), backup.Run)()
		time.Sleep(95 * time.Minute)

		writesBefore, wakeupsBefore := disk.counts()
		for range 60 {
			time.Sleep(time.Minute)
			require.Equal(t, bucket.StateInSync, backup.Status().State)
			require.WithinDuration(t, time.Now(), backup.Status().Synced, bucket.Interval+time.Second)
		}
		writes, wakeups := disk.counts()
		t.Logf("%d writes and %d wakeups in an hour", writes-writesBefore, wakeups-wakeupsBefore)
		require.LessOrEqual(t, writes-writesBefore, 20, "each write can take a sync")
		require.LessOrEqual(t, wakeups-wakeupsBefore, 1200)

		crashed, err := bucket.ReadStatus(t.Context(), imagestest.NewStore(t, disk.Store, db.Options{}))
		require.NoError(t, err)
		require.Equal(t, bucket.StateStopped, crashed.State)
		require.WithinDuration(t, time.Now(), crashed.Synced, 11*time.Minute)

		command := bucket.NewProcess(bucket.New(store, b, bucket.Options{}))
		_, err = command.Tick(t.Context())
		require.NoError(t, err)
		require.False(t, command.Leads(), "a quiet server keeps its lease")

		for seed := range uint64(4) {
			time.Sleep(7 * time.Second)
			before := backup.Status().Snapshot
			imagestest.PutImage(t, store, "app", seed, "latest")
			time.Sleep(3 * time.Second)
			require.NotEqual(t, before, backup.Status().Snapshot, "a push ends the rest")
		}
	})
}
