package images_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// roundTime is how long a synced write takes in a meter. Nothing else advances the fake clock, so
// the elapsed time gives the number of sequential rounds of writes.
const roundTime = time.Second

// meter wraps a single group and measures the cost of a request.
type meter struct {
	*imagestest.MemStore
	reads, records int
}

func (m *meter) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	m.Mu.Lock()
	m.reads++
	m.Mu.Unlock()
	return m.MemStore.Read(ctx, group, key, offset, size)
}

func (m *meter) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if strings.HasPrefix(key, "chunk:") {
		return m.MemStore.Write(ctx, group, key, w)
	}
	m.Mu.Lock()
	m.records++
	m.Mu.Unlock()
	time.Sleep(roundTime)
	return m.MemStore.Write(ctx, group, key, w)
}

// cost is the cost of a request: the number of reads, the number of sequential rounds of synced
// writes, and the number of synced records (excluding chunks).
type cost struct{ reads, rounds, records int }

// of measures the cost of calling the function f, including the background work that f starts but
// does not wait for.
func (m *meter) of(f func()) cost {
	m.settle()
	m.Mu.Lock()
	m.reads, m.records = 0, 0
	m.Mu.Unlock()
	begun := time.Now()
	f()
	rounds := int(time.Since(begun) / roundTime)
	m.settle()
	m.Mu.Lock()
	defer m.Mu.Unlock()
	return cost{m.reads, rounds, m.records}
}

func (m *meter) settle() {
	synctest.Wait()
	time.Sleep(time.Minute)
	synctest.Wait()
}

// This test sets an upper bound for the cost of each request, when nothing but lists is cached. If
// a request gets cheaper, lower its bound here.
func TestCosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &meter{MemStore: imagestest.NewMemStore(1)}
		s := imagestest.NewStore(t, m, db.Options{})
		require.NoError(t, s.ReadDenylist(t.Context())) // A server reads it in the background.
		ctx := t.Context()
		atMost := func(what string, limit cost, f func()) {
			t.Helper()
			got := m.of(f)
			t.Logf("%-45s %2d reads, %d rounds, %2d records", what, got.reads, got.rounds, got.records)
			require.LessOrEqual(t, got.reads, limit.reads, what+": reads")
			require.LessOrEqual(t, got.rounds, limit.rounds, what+": rounds")
			require.LessOrEqual(t, got.records, limit.records, what+": records")
		}
		must := func(err error) { t.Helper(); require.NoError(t, err) }
		blob := imagestest.Random(200_000, 1)
		d := digest.FromBytes(blob)
		// Content that is too large to be stored inline in a record is added to the trash list
		// before it is written.
		atMost("PUT blob, whole", cost{3, 2, 5}, func() { imagestest.PutBlob(t, s, "r", blob) })
		atMost("HEAD blob", cost{2, 0, 0}, func() { _, err := s.Blob(ctx, "r", d); must(err) })
		atMost("mount", cost{3, 2, 3}, func() { _, err := s.Mount(ctx, "other", "r", d, ""); must(err) })

		id, part := images.NewUploadID(), imagestest.Random(300_000, 2)
		// A new upload's review entry is written while the body is being received.
		atMost("PATCH, the first", cost{2, 2, 3}, func() { _, err := s.Append(ctx, "r", id, 0, "", bytes.NewReader(part[:100_000])); must(err) })
		atMost("PATCH", cost{2, 2, 2}, func() { _, err := s.Append(ctx, "r", id, -1, "", bytes.NewReader(part[100_000:])); must(err) })
		// The sixth record is the upload's tombstone, written after the response.
		atMost("PUT blob, end of an upload", cost{3, 2, 6}, func() { _, err := s.Finish(ctx, "r", id, -1, nil, digest.FromBytes(part), ""); must(err) })

		small := imagestest.Random(1000, 4)
		id = images.NewUploadID()
		_, err := s.Append(ctx, "r", id, 0, "", bytes.NewReader(small))
		must(err)
		atMost("PUT blob, end of a small upload", cost{3, 2, 5}, func() { _, err := s.Finish(ctx, "r", id, -1, nil, digest.FromBytes(small), ""); must(err) })

		config := imagestest.PutBlob(t, s, "r", []byte("{}"))
		layers := []v1.Descriptor{imagestest.PutBlob(t, s, "r", blob), imagestest.PutBlob(t, s, "r", part)}
		n := len(layers) + 1
		content := imagestest.Image(t, config, nil, layers...)
		put := images.PutManifest{Content: content, Tags: []string{"v1"}}
		// Each reference costs two reads: the link and the blob's record. The repository's owner is
		// read in the same batch.
		atMost("PUT manifest with a tag, first in its repository", cost{2*n + 6, 4, n + 8}, func() { _, err := s.PutManifest(ctx, "r", put); must(err) })
		second := images.PutManifest{Content: imagestest.Image(t, config, func(m *v1.Manifest) { m.Annotations = map[string]string{"a": "b"} }, layers...), Tags: []string{"v2"}}
		atMost("PUT manifest with a tag", cost{2*n + 6, 4, n + 7}, func() { _, err := s.PutManifest(ctx, "r", second); must(err) })
		put.Tags = []string{"v3"}
		atMost("PUT tag of a known manifest", cost{2*n + 4, 4, 5}, func() { _, err := s.PutManifest(ctx, "r", put); must(err) })
		atMost("GET manifest by digest", cost{1, 0, 0}, func() { _, err := s.Manifest(ctx, "r", digest.FromBytes(content)); must(err) })
		atMost("GET manifest by tag", cost{2, 0, 0}, func() { _, err := s.Tagged(ctx, "r", "v1"); must(err) })
		atMost("a page of tags", cost{1, 0, 0}, func() { _, _, err := s.Tags(ctx, "r", "", 2); must(err) })
		atMost("a page of the catalog", cost{1, 0, 0}, func() { _, _, err := s.Repositories(ctx, "", 2); must(err) })
		must(imagestest.DeleteManifest(ctx, s, "r", digest.FromBytes(second.Content), ""))
		atMost("undelete of a manifest with a tag", cost{61, 6, 13}, func() {
			_, err := s.Undelete(ctx, images.Undelete{Repository: "r", Digest: digest.FromBytes(second.Content)})
			must(err)
		})
		atMost("DELETE tag", cost{2, 3, 3}, func() { must(imagestest.DeleteTag(ctx, s, "r", "v3", "")) })
		tags := 2 // the tags that ever pointed to the image: v1 and v3
		atMost("DELETE manifest", cost{5 + 2*tags, 7, 2*tags + 8}, func() { must(imagestest.DeleteManifest(ctx, s, "r", digest.FromBytes(content), "")) })
		free := imagestest.PutBlob(t, s, "r", imagestest.Random(10, 3)).Digest
		atMost("DELETE blob", cost{5, 3, 3}, func() { must(s.DeleteBlob(ctx, "r", free)) })
	})
}

// Deleting an image takes no extra writes even if a hundred tags once pointed to it.
func TestCostOfFormerTags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &meter{MemStore: imagestest.NewMemStore(1)}
		s := imagestest.NewStore(t, m, db.Options{})
		var former []string
		for i := range 100 {
			former = append(former, fmt.Sprint("build-", i))
		}
		var costs []cost
		for i, tags := range [][]string{nil, former} {
			old := imagestest.PutImage(t, s, "r", uint64(2*i), append(tags, "own")...)
			imagestest.PutImage(t, s, "r", uint64(2*i+1), append(tags, "other")...)
			costs = append(costs, m.of(func() { require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", old.Digest, "")) }))
		}
		t.Logf("%+v", costs)
		require.Equal(t, costs[0].rounds, costs[1].rounds)
		require.Equal(t, costs[0].records, costs[1].records)
	})
}

// Upper bounds for the cost of complete pushes, with the request sequences of real clients.
func TestCostsOfPushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &meter{MemStore: imagestest.NewMemStore(1)}
		s := imagestest.NewStore(t, m, db.Options{})
		require.NoError(t, s.ReadDenylist(t.Context())) // A server reads it in the background.
		count := func(what string, limit cost, f func()) {
			t.Helper()
			got := m.of(f)
			t.Logf("%-45s %3d reads, %2d rounds, %3d records", what, got.reads, got.rounds, got.records)
			require.LessOrEqual(t, got.records, limit.records, what+": records")
			require.LessOrEqual(t, got.rounds, limit.rounds, what+": rounds")
			require.LessOrEqual(t, got.reads, limit.reads, what+": reads")
		}
		count("docker push of five layers", cost{6*9 + 6, 4*6 + 4, 6*9 + 6 + 8}, func() {
			var blobs []v1.Descriptor
			for i := range 6 { // HEAD, POST, PATCH, PUT, HEAD
				content := imagestest.Random(100_000, uint64(i))
				d := digest.FromBytes(content)
				_, err := s.Blob(t.Context(), "docker", d)
				require.ErrorIs(t, err, images.ErrBlobUnknown)
				id := images.NewUploadID()
				_, err = s.Append(t.Context(), "docker", id, -1, "", bytes.NewReader(content))
				require.NoError(t, err)
				b, err := s.Finish(t.Context(), "docker", id, -1, nil, d, "")
				require.NoError(t, err)
				blobs = append(blobs, v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: d, Size: b.Size})
			}
			imagestest.Put(t, s, "docker", imagestest.Image(t, blobs[0], nil, blobs[1:]...), "latest")
		})
		var cache []v1.Descriptor
		// Blobs that have dropped out of the process's cache are read again.
		count("BuildKit's cache of 100 entries", cost{100*(2+3+3) + 15, 100*2 + 4, 100*(4+1) + 8}, func() {
			for i := range 100 { // HEAD, POST, and a monolithic PUT
				content := imagestest.Random(50, uint64(100+i))
				_, err := s.Blob(t.Context(), "cache", digest.FromBytes(content))
				require.ErrorIs(t, err, images.ErrBlobUnknown)
				b, err := s.Finish(t.Context(), "cache", images.NewUploadID(), -1, bytes.NewReader(content), digest.FromBytes(content), "")
				require.NoError(t, err)
				cache = append(cache, v1.Descriptor{MediaType: v1.MediaTypeImageLayerGzip, Digest: b.Digest, Size: b.Size})
			}
			imagestest.Put(t, s, "cache", imagestest.Index(t, cache...), "buildcache")
		})
		count("thirty mounts", cost{4 * 30, 2 * 30, 3 * 30}, func() {
			for i := range 30 {
				_, err := s.Mount(t.Context(), fmt.Sprint("r", i), "cache", cache[i].Digest, "")
				require.NoError(t, err)
			}
		})
		count("an index of eight platforms with attestations", cost{16*(2*3+2*2+5+1) + 5, 16*(2*2+3) + 4, 16*(2*4+2+7+1) + 8}, func() {
			var children []v1.Descriptor
			for i := range 16 { // a config, a layer and a manifest each
				child := imagestest.PutImage(t, s, "multi", uint64(1000+i))
				children = append(children, imagestest.PointTo(child))
			}
			imagestest.Put(t, s, "multi", imagestest.Index(t, children...), "latest")
		})
	})
}

// distant is a store in which each read takes the time of one network round trip.
type distant struct{ *imagestest.MemStore }

func (d distant) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	time.Sleep(roundTime)
	return d.MemStore.Read(ctx, group, key, offset, size)
}

// A registry that has never collected garbage has thousands of review lists to look up, most of
// which do not exist. They must be read concurrently.
func TestGarbageIsAddedUpInFewRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := imagestest.NewStore(t, distant{imagestest.NewMemStore(1)}, db.Options{})
		begun := time.Now()
		_, err := gc.New(s, gc.Options{}).Garbage(t.Context())
		require.NoError(t, err)
		require.Less(t, int(time.Since(begun)/roundTime), 2000, "there are nearly 8000 lists")
	})
}
