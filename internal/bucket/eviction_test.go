package bucket_test

import (
	"bytes"
	"context"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/blobcache"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// evictLayer pushes the first image, and returns its evicted layer and the key of the object.
func (c scenario) evictLayer() (layer digest.Digest, key string) {
	_, layer = c.syncImage()
	require.NoError(c.t, c.evict(c.r, c.p))
	require.True(c.t, c.isEvicted(c.r, layer))
	return layer, c.bucket.below(layout.BlobKey(layer, ""))[0]
}

func (c scenario) download(d digest.Digest) error {
	ctx := c.clientContext(c.r)
	blob, err := c.r.clients.Blob(ctx, simRepositories[0], d)
	if err != nil {
		return err
	}
	r := blob.Reader(ctx, 0, -1)
	defer r.Close()
	_, err = r.WriteTo(io.Discard)
	return err
}

// evictingProcess is like scenario.process, with the given options.
func (c scenario) evictingProcess(opt bucket.Options, before func(request string) error) *bucket.Process {
	b := layout.New(hookedClient{simClient{c.sim, nil}, c.checker.String(), before})
	b.Parallel, opt.Now = 1, c.clock
	backup := bucket.New(c.r.clients, b, opt)
	backup.SetSizes(simUploadPart, 3)
	backup.SetMaxResident(simMaxResident)
	return bucket.NewProcess(backup)
}

// The object is the only copy, and a condemned object is never used again.
func TestDamageInTransitCondemnsNothing(t *testing.T) {
	c := newScenario(t)
	layer, key := c.evictLayer()
	intact, downloads := c.bucket.objects[key], 0
	evict.Attach(c.r.clients, layout.New(hookedClient{simClient{c.sim, nil}, c.checker.String(), func(request string) error {
		if request == "GET "+key {
			o := intact
			if downloads++; downloads == 1 {
				o.content = bytes.Repeat([]byte{'x'}, len(o.content))
			}
			c.bucket.put(key, o)
		}
		return nil
	}}), nil)
	require.ErrorIs(t, c.download(layer), images.ErrBucketUnavailable)
	require.NoError(t, c.download(layer))
}

func TestQuarantineEndsSoonAfterTheObjectReappears(t *testing.T) {
	c := newScenario(t)
	layer, key := c.evictLayer()
	object := c.bucket.objects[key]
	c.bucket.remove(key)
	require.ErrorIs(t, c.download(layer), images.ErrBlobUnknown)
	c.bucket.put(key, object)
	c.advance(11 * time.Minute)
	require.NoError(t, c.evict(c.r, c.p))
	require.NoError(t, c.download(layer))
}

// A registry that is started without bucket.local by mistake must not fill its disk.
func TestBlobsReturnOnlyIfAllFit(t *testing.T) {
	c := newScenario(t)
	layer, _ := c.evictLayer()
	free := c.blobRecord(c.r, layer).Size() - 1
	p := c.evictingProcess(bucket.Options{Free: func() int64 { return free }}, func(string) error { return nil })
	settle(t.Context(), t, p)
	for range 2 {
		require.ErrorContains(t, p.Evict(c.clientContext(c.r)), "set bucket.local")
		require.True(t, c.isEvicted(c.r, layer))
	}
	free++
	c.advance(11 * time.Minute)
	require.NoError(t, p.Evict(c.clientContext(c.r)))
	require.False(t, c.isEvicted(c.r, layer))
}

// Each round costs requests, and no round backs up a mirrored layer or a blob without a manifest.
func TestUselessRoundsBecomeRare(t *testing.T) {
	c := newScenario(t)
	ctx, layer := c.clientContext(c.r), bytes.Repeat([]byte{'x'}, 2*simLocal)
	p := c.evictingProcess(bucket.Options{Local: simLocal}, func(string) error { return nil })
	settle(t.Context(), t, p)
	const seconds = 600
	rounds := 0
	for range seconds {
		_, err := c.r.clients.PutBlob(ctx, simRepositories[0], bytes.NewReader(layer), digest.FromBytes(layer), "")
		require.NoError(t, err)
		require.NoError(t, p.Evict(ctx))
		if c.advance(time.Second); p.WantsRound() {
			rounds++
		}
	}
	require.Positive(t, rounds)
	require.Less(t, rounds, seconds/20)
}

// Pushes fail on the full disk until the uploads have resumed.
func TestUploadsResumeSoonAfterALongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newScenario(t)
		im, recovery := c.images[0], time.Now().Add(200*time.Second)
		c.push(c.r, simRepositories[0], im, simTags[0])
		p := c.evictingProcess(bucket.Options{Local: simLocal}, func(request string) error {
			if strings.HasPrefix(request, "PART") && time.Now().Before(recovery) {
				return errInjected
			}
			return nil
		})
		_, err := p.Round(t.Context(), true)
		require.NoError(t, err)
		ctx, cancel := context.WithDeadline(t.Context(), recovery.Add(bucket.EvictRetry+time.Second))
		defer cancel()
		p.UploadLarge(ctx)
		require.True(t, c.hasObject(im.needs[1]))
	})
}

func TestPurgedBlobLeavesTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := newScenario(t), t.TempDir()
		layer, _ := c.evictLayer()
		cache, err := blobcache.New(dir, 1<<20)
		require.NoError(t, err)
		defer cache.Close()
		go evict.Attach(c.r.clients, c.checker, cache).PruneCache(t.Context())
		filesAfterAWhile := func() []os.DirEntry {
			time.Sleep(90 * time.Second)
			files, err := os.ReadDir(dir)
			require.NoError(t, err)
			return files
		}
		require.NoError(t, c.download(layer))
		require.Len(t, filesAfterAWhile(), 1)
		c.purge(c.r, simRepositories[0], c.images[0])
		require.Empty(t, filesAfterAWhile())
	})
}
