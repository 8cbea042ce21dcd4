//go:build full

package node_test

// The tests of a registry on a simulated disk are in this package, because no other package can
// replace the file system of a node.

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const syncTime = 10 * time.Millisecond

var quota = imagestest.Quota(policy.Quota{Name: "all", Repositories: policy.Patterns{"*"}, Bytes: 1 << 30, Tags: 100})

// slowDisk delays and counts the syncs of the log.
type slowDisk struct {
	*vfs.MemFS
	wrote    func() // called after each write to the log, if not nil
	syncs    atomic.Int32
	failNext atomic.Bool
}

func (d *slowDisk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.MemFS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".seg") {
		return f, err
	}
	return slowSegment{f, d}, nil
}

type slowSegment struct {
	vfs.File
	disk *slowDisk
}

func (f slowSegment) WriteAt(p []byte, offset int64) (int, error) {
	n, err := f.File.WriteAt(p, offset)
	if f.disk.wrote != nil {
		f.disk.wrote()
	}
	return n, err
}

func (f slowSegment) SyncData() error {
	time.Sleep(syncTime)
	f.disk.syncs.Add(1)
	if f.disk.failNext.Swap(false) {
		return syscall.EIO
	}
	return f.File.SyncData()
}

func openLocal(t *testing.T, dir string, disk vfs.FS, segmentSize int64) *local.KV {
	n, err := node.OpenOnDisk(dir, disk, segmentSize)
	require.NoError(t, err)
	t.Cleanup(func() { n.Close() }) // Close repeats the error of a failed sync.
	return local.New(n, 1, local.Options{})
}

func openRegistry(t *testing.T, rules *policy.Rules) (*images.Store, *slowDisk) {
	disk := &slowDisk{MemFS: vfs.NewMem()}
	return imagestest.Open(t, openLocal(t, t.TempDir(), disk, 8<<20), store.Options{}, images.Options{Rules: rules}), disk
}

func errorOf[T any](_ T, err error) error { return err }

func TestSyncsOfRequests(t *testing.T) {
	for name, rules := range map[string]*policy.Rules{"without a quota": nil, "under a quota": quota} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			s, disk := openRegistry(t, rules)
			took := func(syncs int, what string) {
				t.Helper()
				time.Sleep(2 * time.Second) // Background work counts too.
				assert.EqualValues(t, syncs, disk.syncs.Swap(0), "%s %s", what, name)
			}
			var layers []v1.Descriptor
			for seed := range uint64(3) {
				layers = append(layers, imagestest.StreamBlob(t, s, "app", imagestest.Random(256<<10, seed)))
			}
			content := imagestest.Image(t, imagestest.StreamBlob(t, s, "app", []byte("{}")), nil, layers...)
			image := imagestest.Put(t, s, "app", content, "v1")
			took(9, "streamed image")
			imagestest.Put(t, s, "app", content, "v2")
			took(1, "tag PUT")
			require.NoError(t, errorOf(s.Mount(ctx, "other", "app", layers[0].Digest, "")))
			took(1, "mount")
			require.NoError(t, s.DeleteBlob(ctx, "other", layers[0].Digest))
			took(1, "DELETE of a blob")
			require.NoError(t, imagestest.DeleteTag(ctx, s, "app", "v2", ""))
			took(1, "DELETE of a tag")
			require.NoError(t, imagestest.DeleteManifest(ctx, s, "app", image.Digest, ""))
			took(1, "DELETE of a manifest")
			imagestest.PutBlob(t, s, "app", []byte("small"))
			took(1, "blob in one request")
		})
	}
}

func TestFailedSyncFailsEveryRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		s, disk := openRegistry(t, quota)
		first := imagestest.PutImage(t, s, "app", 1, "latest", "v1")
		second := imagestest.PutImage(t, s, "app", 2, "v2")
		third := imagestest.PutImage(t, s, "app", 3, "v3")
		shared := imagestest.PutBlob(t, s, "app", []byte("shared"))
		scope := &quota.Scopes("app")[0]
		used, err := s.DB().QuotaUsed(ctx, scope)
		require.NoError(t, err)
		s.Watch(func(_ context.Context, c images.Change) { t.Errorf("a failed change was reported: %+v", c) })

		disk.failNext.Store(true)
		requests := []func() error{
			func() error {
				return errorOf(s.PutManifest(ctx, "app", images.PutManifest{Content: second.Content, Tags: []string{"latest", "new"}}))
			},
			func() error { return imagestest.DeleteManifest(ctx, s, "app", third.Digest, "") },
			func() error { return imagestest.DeleteTag(ctx, s, "app", "v1", "") },
			func() error { return imagestest.DeleteTag(ctx, s, "app", "v1", "") }, // must not report that the tag is unknown
			func() error { return errorOf(s.Mount(ctx, "other", "app", shared.Digest, "")) },
			func() error {
				return errorOf(s.PutBlob(ctx, "app", strings.NewReader("a"), digest.FromString("a"), ""))
			},
			func() error { return errorOf(s.Append(ctx, "app", "1", 0, "", strings.NewReader("b"))) },
			func() error {
				return errorOf(s.Finish(ctx, "app", "2", 0, strings.NewReader("c"), digest.FromString("c"), ""))
			},
		}
		var clients sync.WaitGroup
		for i, request := range requests {
			clients.Go(func() { assert.ErrorIs(t, request(), kv.ErrReadOnly, fmt.Sprint("request ", i)) })
		}
		synctest.Wait()
		assert.Equal(t, []string{"latest", "v1", "v2", "v3"}, imagestest.TagsOf(t, s, "app"), "a listing during the sync")
		clients.Wait()

		latest, err := s.Tagged(ctx, "app", "latest")
		require.NoError(t, err)
		require.Equal(t, first.Digest, latest.Digest)
		imagestest.RequireComplete(t, s, "app", third)
		stillUsed, err := s.DB().QuotaUsed(ctx, scope)
		require.NoError(t, err)
		require.Equal(t, used, stillUsed)
	})
}

// Outside of ShareSync, a batch has its own sync. It continues after a conflict, but not after an
// error.
func TestBatchIsOrdered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &slowDisk{MemFS: vfs.NewMem()}
		s := openLocal(t, t.TempDir(), disk, 1<<20)
		data := [][]byte{{1}}
		require.NoError(t, s.Write(t.Context(), 1, "newer", kv.Write{Data: data, Timestamp: 2}))
		write := &kv.Write{Data: data, Timestamp: 1, IfNotNewer: true}
		parts := []kv.Part{
			{Key: "first", Write: write},
			{Key: "newer", Write: write},
			{Key: "third", Write: write},
			{Key: "refused", Write: &kv.Write{}}, // a write without data cannot create a record
			{Key: "last", Write: write},
		}
		s.Batch(t.Context(), 1, parts)
		require.EqualValues(t, 2, disk.syncs.Load())
		require.NoError(t, parts[0].Err)
		require.True(t, kv.IsConflict(parts[1].Err))
		require.NoError(t, parts[2].Err)
		require.Error(t, parts[4].Err)
		require.True(t, kv.IsNotFound(errorOf(s.Read(t.Context(), 1, "last", 0, 0))))

		disk.failNext.Store(true)
		s.Batch(t.Context(), 1, parts[:3])
		for _, p := range parts[:3] {
			require.ErrorIs(t, p.Err, kv.ErrReadOnly)
		}
		require.Equal(t, []uint32{1}, s.ReadOnly())
	})
}

func TestNothingEscapesFromSharedSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, disk := openRegistry(t, nil)
		records := s.Records()
		leaked, err := store.ShareSync(t.Context(), records, func(ctx context.Context) (context.Context, error) {
			require.NoError(t, records.Save(ctx, "a", []byte("1")))
			revisions, err := records.Revisions(ctx, "a")
			require.Equal(t, []uint64{0}, revisions, "no cache may keep what the operation reads")
			require.Zero(t, disk.syncs.Load())
			return ctx, err
		})
		require.NoError(t, err)
		require.NoError(t, records.Save(leaked, "a", []byte("2")))
		require.EqualValues(t, 2, disk.syncs.Load(), "a context that outlives its operation waits for the disk")
	})
}
