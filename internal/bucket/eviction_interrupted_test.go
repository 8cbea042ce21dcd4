package bucket_test

import (
	"context"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// backlogLayer is the size in bytes of a layer that is stored in exactly one chunk.
const backlogLayer = 100 << 10

// backlog is a registry with 32 layers that wait for their eviction. It must be used in a synctest
// bubble.
type backlog struct {
	sim     *sim
	disk    *slowDisk
	client  *slowClient
	objects *layout.Bucket
	store   *images.Store
	layers  []digest.Digest // least recently used first
}

func newBacklog(t *testing.T) *backlog {
	s := newSim(t, 1)
	b := &backlog{sim: s, disk: &slowDisk{MemStore: s.newDisk().MemStore}, client: &slowClient{Client: simClient{s, nil}}}
	b.store = s.openStore(b.disk)
	b.objects = layout.New(b.client)
	evict.Attach(b.store, b.objects, nil).RecordUseNow(backlogLayer - 1)
	config := imagestest.PutBlob(t, b.store, "app", []byte("{}"))
	for i := range 32 {
		layer := imagestest.PutBlob(t, b.store, "app", imagestest.Random(backlogLayer, uint64(i)))
		imagestest.Put(t, b.store, "app", imagestest.Image(t, config, nil, layer), strconv.Itoa(i))
		b.layers = append(b.layers, layer.Digest)
	}
	return b
}

// start returns a process that has backed up the registry. local is bucket.Options.Local as a
// number of layers.
func (b *backlog) start(local int64) *bucket.Process {
	backup := bucket.New(b.store, b.objects, bucket.Options{Local: local * backlogLayer, Now: b.sim.clock})
	backup.SetMaxResident(backlogLayer - 1)
	p := bucket.NewProcess(backup)
	b.objects.Parallel = 1
	settle(b.sim.t.Context(), b.sim.t, p)
	b.objects.Parallel = 8
	return p
}

// count returns how many layers are evicted, and how many of these still occupy the disk.
func (b *backlog) count() (evicted, stranded int) {
	records, err := b.store.BlobRecords(b.sim.t.Context(), b.layers)
	require.NoError(b.sim.t, err)
	for _, rec := range records {
		if rec.Evicted != nil {
			evicted++
		}
	}
	chunks := 0
	for key := range b.disk.Values() {
		if format.IsChunk(key) {
			chunks++
		}
	}
	return evicted, chunks - (len(b.layers) - evicted)
}

// slowDisk takes a second to remove a chunk.
type slowDisk struct {
	*imagestest.MemStore
	removalErr error
}

func (d *slowDisk) Remove(ctx context.Context, group uint32, key string) error {
	if format.IsChunk(key) {
		time.Sleep(time.Second)
		if d.removalErr != nil {
			return d.removalErr
		}
	}
	return d.MemStore.Remove(ctx, group, key)
}

// slowClient takes a second to start a download. It also serializes listings and downloads, because
// the simulated bucket is not safe for concurrent use.
type slowClient struct {
	s3.Client
	failing    string // requests for keys with this prefix fail after half a second
	isArchived bool   // blobs cannot be read
	mu         sync.Mutex
}

func (c *slowClient) check(key string) error {
	if c.failing == "" || !strings.HasPrefix(key, c.failing) {
		return nil
	}
	time.Sleep(time.Second / 2)
	return errInjected
}

func (c *slowClient) List(ctx context.Context, prefix string, f func(s3.Object) error) error {
	if err := c.check(prefix); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Client.List(ctx, prefix, f)
}

func (c *slowClient) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
	if err := c.check(key); err != nil {
		return nil, 0, err
	}
	if c.isArchived && strings.HasPrefix(key, "blobs/") {
		return nil, 0, s3.ErrArchived
	}
	if isProbe := length == 1; !isProbe {
		if err := sleep.For(ctx, time.Second); err != nil {
			return nil, 0, err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Client.Get(ctx, key, offset, length)
}

// An interrupted eviction leaves chunks on the disk for more than an hour, so their total size must
// be limited.
func TestInterruptedEvictionStrandsLimitedSpace(t *testing.T) {
	for local, want := range map[int64]int{1: 1, 8: 1, 16: 2} {
		synctest.Test(t, func(t *testing.T) {
			b := newBacklog(t)
			p := b.start(local)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
			defer cancel()
			require.Error(t, p.Evict(ctx))
			require.NoError(t, p.Evict(t.Context()))
			evicted, stranded := b.count()
			require.Equal(t, len(b.layers)-int(local), evicted)
			require.Equal(t, want, stranded, "with room for %d layers", local)
		})
	}
}

func TestFailedRemovalEndsThePass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		p := b.start(8)
		b.disk.removalErr = errInjected
		require.ErrorIs(t, p.Evict(t.Context()), errInjected)
		_, stranded := b.count()
		require.Equal(t, 1, stranded)
	})
}

func TestFailedListingDoesNotInterruptOtherEvictions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		p := b.start(16)
		b.client.failing = layout.BlobKey(b.layers[0], "")
		require.ErrorIs(t, p.Evict(t.Context()), errInjected)
		evicted, stranded := b.count()
		require.Positive(t, evicted)
		require.Zero(t, stranded)
	})
}

func TestFailedDownloadDoesNotInterruptOtherReloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		require.NoError(t, b.start(1).Evict(t.Context()))
		p := b.start(0)
		// Layers of equal size return in the order of their digests. The last layer is on the disk.
		first := slices.Min(b.layers[:len(b.layers)-1])
		b.client.failing = layout.BlobKey(first, "")
		before, _ := b.count()
		require.ErrorIs(t, p.Evict(t.Context()), errInjected)
		after, stranded := b.count()
		require.GreaterOrEqual(t, before-after, b.objects.Parallel-1)
		require.Zero(t, stranded)
	})
}

func TestUnreadableObjectsKeepLayersOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		p := b.start(8)
		b.client.isArchived = true
		require.ErrorIs(t, p.Evict(t.Context()), s3.ErrArchived)
		evicted, _ := b.count()
		require.Zero(t, evicted)

		b.client.isArchived = false
		require.NoError(t, p.Evict(t.Context()))
		evicted, _ = b.count()
		require.Equal(t, len(b.layers)-8, evicted)
	})
}
