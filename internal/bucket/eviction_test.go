package bucket_test

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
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

// The object is the only copy, and a condemned object is never used again.
func TestDamageInTransitCondemnsNothing(t *testing.T) {
	c := newScenario(t)
	layer, key := c.evictLayer()
	intact, downloads := c.bucket.objects[key], 0
	bucket.Attach(c.r.clients, layout.New(hookedClient{simClient{c.sim, nil}, c.checker.String(), func(request string) error {
		if request == "GET "+key {
			o := intact
			if downloads++; downloads == 1 {
				o.content = bytes.Repeat([]byte{'x'}, len(o.content))
			}
			c.bucket.objects[key] = o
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
