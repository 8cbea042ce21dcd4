package images_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// operationCounter counts the reads and writes of a store.
type operationCounter struct {
	kv.Store
	reads, writes atomic.Int64
}

func (c *operationCounter) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	c.reads.Add(1)
	return c.Store.Read(ctx, group, key, offset, size)
}

func (c *operationCounter) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	c.writes.Add(1)
	return c.Store.Write(ctx, group, key, w)
}

type operations struct{ reads, writes int64 }

// of returns the operations of f, including those in the background.
func (c *operationCounter) of(f func()) operations {
	synctest.Wait()
	c.reads.Store(0)
	c.writes.Store(0)
	f()
	synctest.Wait()
	return operations{c.reads.Load(), c.writes.Load()}
}

// Each further build adds a bounded number of operations to the removal and to the undelete of its
// repository, whatever it shares with the other builds. If they get cheaper, lower the bounds.
func TestCostOfWholeRepository(t *testing.T) {
	longtest.Skip(t)
	const few, many = 4, 48
	// Each of a removal's concurrent deletions may find the repository empty, and then unlist it.
	slack := operations{reads: 128, writes: 32}
	for _, shape := range []struct {
		name             string
		push             func(t *testing.T, s *images.Store, n uint64, tag string)
		remove, undelete operations // for each build
	}{
		{"images", func(t *testing.T, s *images.Store, n uint64, tag string) {
			imagestest.PutImage(t, s, "r", n, tag, "latest")
		}, operations{11, 9}, operations{27, 9}},
		{"tags of one image", func(t *testing.T, s *images.Store, _ uint64, tag string) {
			imagestest.PutImage(t, s, "r", 0, tag)
		}, operations{1, 1}, operations{3, 1}},
		{"signed images", func(t *testing.T, s *images.Store, n uint64, tag string) {
			image := imagestest.PutImage(t, s, "r", n, tag)
			imagestest.Sign(t, s, "r", image, ".sig", 1000+n)
			imagestest.Attach(t, s, "r", image, tag)
		}, operations{34, 29}, operations{82, 26}},
		{"indexes that share a tagged platform", func(t *testing.T, s *images.Store, n uint64, tag string) {
			imagestest.PutIndex(t, s, "r", tag, imagestest.PutImage(t, s, "r", n), imagestest.PutImage(t, s, "r", 1000, tag+"-arm64"))
		}, operations{23, 18}, operations{48, 15}},
	} {
		measure := func(t *testing.T, builds uint64) (remove, undelete operations) {
			synctest.Test(t, func(t *testing.T) {
				counter := &operationCounter{Store: imagestest.NewMemStore(1)}
				s := imagestest.NewStore(t, counter, db.Options{})
				for n := range builds {
					shape.push(t, s, n, fmt.Sprint("v", n))
				}
				tags := imagestest.TagsOf(t, s, "r")
				remove = counter.of(func() {
					removed, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
					require.NoError(t, err)
					require.Equal(t, len(tags), removed.Tags)
				})
				s = imagestest.NewStore(t, counter, db.Options{}) // It has seen none of the blobs.
				undelete = counter.of(func() {
					_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r"})
					require.NoError(t, err)
				})
				require.Equal(t, tags, imagestest.TagsOf(t, s, "r"))
			})
			return remove, undelete
		}
		t.Run(shape.name, func(t *testing.T) {
			atMost := func(what string, limit, ofFew, ofMany operations) {
				t.Logf("%s: %+v for %d builds, %+v for %d", what, ofFew, few, ofMany, many)
				assert.LessOrEqual(t, ofMany.reads, ofFew.reads+(many-few)*limit.reads+slack.reads, what+": reads")
				assert.LessOrEqual(t, ofMany.writes, ofFew.writes+(many-few)*limit.writes+slack.writes, what+": writes")
			}
			removeFew, undeleteFew := measure(t, few)
			removeMany, undeleteMany := measure(t, many)
			atMost("removal", shape.remove, removeFew, removeMany)
			atMost("undelete", shape.undelete, undeleteFew, undeleteMany)
		})
	}
}

// The removal of a tag reads neither all remaining tags of its image, nor the removed ones.
func TestCostOfRemovingTagsOneByOne(t *testing.T) {
	readsPerTag := func(count int64) (reads int64) {
		synctest.Test(t, func(t *testing.T) {
			counter := &operationCounter{Store: imagestest.NewMemStore(1)}
			s := imagestest.NewStore(t, counter, db.Options{})
			var tags []string
			for n := range count {
				tags = append(tags, fmt.Sprintf("v%03d", n))
			}
			image := imagestest.PutImage(t, s, "r", 1, tags...)
			reads = counter.of(func() {
				for _, tag := range slices.Backward(tags) {
					_, err := imagestest.AsAdmin(s, "").RemoveImage(t.Context(), images.RemoveImage{Repository: "r", Tag: tag})
					require.NoError(t, err)
				}
			}).reads
			_, err := s.Manifest(t.Context(), "r", image.Digest)
			require.ErrorIs(t, err, images.ErrManifestUnknown)
		})
		return reads / count
	}
	require.LessOrEqual(t, readsPerTag(100), readsPerTag(10))
}
