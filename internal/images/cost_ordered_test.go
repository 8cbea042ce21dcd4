package images_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// orderedMeter is a meter that commits each batch in one round, as a cluster does.
type orderedMeter struct{ *meter }

func (orderedMeter) Properties() kv.Properties { return kv.Properties{OrderedBatches: true} }

func (m orderedMeter) Batch(ctx context.Context, group uint32, parts []kv.Part) {
	if parts[0].Write == nil {
		kv.SendEach(ctx, m.meter, group, parts)
		return
	}
	m.Mu.Lock()
	m.records++ // counts log entries, including concurrent ones and those after the response
	m.Mu.Unlock()
	time.Sleep(roundTime)
	for i, p := range parts {
		parts[i].Err = m.MemStore.Write(ctx, group, p.Key, *p.Write)
	}
}

// On a cluster, the consecutive writes of a request share one Raft log entry. The request needs a
// further log entry only if it must read between two writes.
func TestLogEntriesOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &meter{MemStore: imagestest.NewMemStore(1)}
		s := imagestest.NewStore(t, orderedMeter{m}, db.Options{})
		ctx := t.Context()
		takes := func(what string, entries int, f func() error) {
			t.Helper()
			require.Equal(t, entries, m.of(func() { require.NoError(t, f()) }).records, what)
		}
		imagestest.PutImage(t, s, "r", 1, "stays")
		config := imagestest.PutBlob(t, s, "r", []byte("{}"))
		takes("mount", 1, func() error { _, err := s.Mount(ctx, "new", "r", config.Digest, ""); return err })

		var image *db.Manifest
		put := func(repository string, tags ...string) (err error) {
			image, err = s.PutManifest(ctx, repository, images.PutManifest{Content: imagestest.Image(t, config, nil), Tags: tags})
			return err
		}
		takes("PUT manifest in a new repository", 2, func() error { return put("new", "v1") })
		takes("PUT manifest", 2, func() error { return put("r", "v1") })
		takes("PUT tag", 2, func() error { return put("r", "v2") })
		takes("DELETE tag", 1, func() error { return imagestest.DeleteTag(ctx, s, "r", "v2", "") })
		takes("DELETE manifest", 2, func() error { return imagestest.DeleteManifest(ctx, s, "r", image.Digest, "") })

		var tags []string
		for i := range 200 {
			tags = append(tags, fmt.Sprint("build-", i))
		}
		require.NoError(t, put("r", tags...))
		takes("DELETE manifest with two batches of tags", 3, func() error { return imagestest.DeleteManifest(ctx, s, "r", image.Digest, "") })
		require.Equal(t, []string{"stays"}, imagestest.TagsOf(t, s, "r"))
	})
}

func TestLogEntriesOfPushes(t *testing.T) {
	quota := imagestest.Quota(policy.Quota{Name: "large", Repositories: policy.Patterns{"r"}, Bytes: 1 << 30})
	for _, want := range []struct {
		rules      *policy.Rules
		image, tag int
	}{{nil, 13, 2}, {quota, 18, 3}} {
		synctest.Test(t, func(t *testing.T) {
			m := &meter{MemStore: imagestest.NewMemStore(1)}
			s := imagestest.NewStore(t, orderedMeter{m}, db.Options{Rules: want.rules})
			imagestest.PutImage(t, s, "r", 1, "first")
			var image *db.Manifest
			push := m.of(func() {
				var layers []v1.Descriptor
				for i := range uint64(3) {
					layers = append(layers, imagestest.StreamBlob(t, s, "r", imagestest.Random(256<<10, i)))
				}
				image = imagestest.Put(t, s, "r", imagestest.Image(t, imagestest.StreamBlob(t, s, "r", []byte("{}")), nil, layers...), "v1")
			})
			require.Equal(t, want.image, push.records, "a streamed image")
			imagestest.RequireComplete(t, s, "r", image)
			// For some of these images, the reviews of both manifests belong in the same list.
			for i := range uint64(2 * db.ReviewShards) {
				imagestest.PutImage(t, s, "r", 10+i, "latest")
				move := m.of(func() { imagestest.Put(t, s, "r", image.Content, "latest") })
				require.Equal(t, want.tag, move.records, "a moved tag")
			}
		})
	}
}
