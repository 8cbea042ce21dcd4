package bucket_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
)

// recoverSmallBlobs replaces the registry with a recovered one, and returns the small blobs, which
// are still only in the bucket.
func (c *scenario) recoverSmallBlobs() (small []digest.Digest) {
	for i, im := range c.images[:6] {
		c.push(c.r, simRepositories[i%len(simRepositories)], im, simTags[0])
		small = append(small, im.needs[0])
	}
	c.requireSync()
	c.r = c.requireRecovery(c.newRecovery(simLocal))
	slices.Sort(small)
	small = c.evictedOf(slices.Compact(small))
	require.Greater(c.t, len(small), 2)
	return small
}

func (c scenario) evictedOf(blobs []digest.Digest) []digest.Digest {
	return slices.DeleteFunc(slices.Clone(blobs), func(d digest.Digest) bool { return !c.isEvicted(c.r, d) })
}

func TestSmallBlobsReturnAsFarAsTheyFit(t *testing.T) {
	c := newScenario(t)
	small := c.recoverSmallBlobs()
	missing := func() (bytes int64) {
		for _, d := range c.evictedOf(small) {
			bytes += c.blobRecord(c.r, d).Size()
		}
		return bytes
	}
	lack := int64(1) // how many bytes the disk lacks for all small blobs
	p := c.evictingProcess(bucket.Options{Local: simLocal, Free: func() int64 { return missing() - lack }}, func(string) error { return nil })
	settle(t.Context(), t, p)
	for range len(small) {
		require.ErrorContains(t, p.Evict(c.clientContext(c.r)), "enlarge the disk")
	}
	require.Less(t, len(c.evictedOf(small)), len(small))
	lack = 0
	require.NoError(t, p.Evict(c.clientContext(c.r)))
	require.Empty(t, c.evictedOf(small))
}

func TestUnreadableObjectDelaysNoOtherBlob(t *testing.T) {
	c := newScenario(t)
	small := c.recoverSmallBlobs()
	denied := true
	p := c.evictingProcess(bucket.Options{Local: simLocal}, func(string) error { return nil })
	evict.Attach(c.r.clients, layout.New(hookedClient{simClient{c.sim, nil}, c.checker.String(), func(request string) error {
		if denied && strings.HasPrefix(request, "GET ") && strings.Contains(request, small[0].Encoded()) {
			return errInjected
		}
		return nil
	}}), nil)
	settle(t.Context(), t, p)
	for range 2 {
		require.ErrorContains(t, p.Evict(c.clientContext(c.r)), small[0].String())
		require.Equal(t, small[:1], c.evictedOf(small))
	}
	denied = false
	require.NoError(t, p.Evict(c.clientContext(c.r)))
	require.Empty(t, c.evictedOf(small))
	status, err := bucket.ReadStatus(t.Context(), c.r.clients)
	require.NoError(t, err)
	require.Zero(t, status.ReturningBlobs)
}
