package mirrorcache_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// cacheModel simulates several registries that share a store with both mirrored and pushed images.
type cacheModel struct {
	*imagestest.Registry // provides the simulated clock
	rand                 *rand.Rand
	space                int64
	keep                 time.Duration
	has                  func(repository string) bool // see mirrorcache.Options
	nodes                [2]cacheNode
	pulled               map[string]time.Time // the last pull of each mirrored image, by repository and digest
	pushed               map[string]*db.Manifest
}

type cacheNode struct {
	*images.Store
	cache *mirrorcache.Cache
}

// restart replaces registry i with a new registry that has no in-memory state.
func (w *cacheModel) restart(i int) { w.restartOn(i, w.Groups) }

func (w *cacheModel) restartOn(i int, groups kv.Store) {
	s := imagestest.Open(w.T, groups, store.Options{ChunkSize: 128 << 10, Now: w.DB().Options().Now}, db.Options{Grace: 3 * time.Hour, Now: w.DB().Options().Now})
	w.nodes[i] = cacheNode{s, mirrorcache.New(s, mirrorcache.Options{Space: w.space, Has: w.has, Keep: func(string) time.Duration { return w.keep }})}
}

// mirroredImage is an image in the upstream registry. These images share layers with each other.
type mirroredImage struct {
	manifest  []byte
	blobs     [][]byte
	signature *mirroredImage
	child     *mirroredImage // for an index: the only one of its two children that is pulled
}

func layer(seed int) []byte {
	return imagestest.Random(1000+seed%7*2000+seed%11/10*70_000, uint64(seed))
}

func upstreamImage(t *testing.T, n int) *mirroredImage {
	if n%5 == 4 {
		one, other := upstreamImage(t, n*10), upstreamImage(t, n*10+1)
		one.signature = nil
		return &mirroredImage{child: one, manifest: imagestest.Index(t, imagestest.Describe(one.manifest, v1.MediaTypeImageManifest), imagestest.Describe(other.manifest, v1.MediaTypeImageManifest))}
	}
	m := &mirroredImage{blobs: [][]byte{fmt.Appendf(nil, "{%d}", n), layer(n % 3), layer(n + 10)}}
	m.manifest = imagestest.Image(t, imagestest.Describe(m.blobs[0], v1.MediaTypeImageConfig), nil, imagestest.Describe(m.blobs[1], v1.MediaTypeImageLayer), imagestest.Describe(m.blobs[2], v1.MediaTypeImageLayer))
	if n%3 == 1 {
		subject := imagestest.Describe(m.manifest, v1.MediaTypeImageManifest)
		s := &mirroredImage{blobs: [][]byte{fmt.Appendf(nil, "{signature %d}", n)}}
		s.manifest = imagestest.Image(t, imagestest.Describe(s.blobs[0], "application/signature"), func(m *v1.Manifest) { m.Subject = &subject })
		m.signature = s
	}
	return m
}

// fetch stores an image the way a mirror does when a client pulls it.
func (w *cacheModel) fetch(node cacheNode, repository string, m *mirroredImage, tags ...string) {
	ctx, d := w.T.Context(), digest.FromBytes(m.manifest)
	if _, err := node.Manifest(ctx, repository, d); err != nil {
		p := mirrorcache.Part{Repository: repository, Digest: d, Size: int64(len(m.manifest)), Manifest: true}
		if w.reserve(node, p) {
			_, err := node.PutManifest(ctx, repository, images.PutManifest{Content: m.manifest, Tags: tags, Origin: "docker.io"})
			require.NoError(w.T, err)
		}
	}
	for _, content := range m.blobs {
		d := digest.FromBytes(content)
		if _, err := node.Blob(ctx, repository, d); err == nil {
			continue
		}
		if p := (mirrorcache.Part{Repository: repository, Digest: d, Size: int64(len(content))}); w.reserve(node, p) {
			_, err := node.PutBlob(ctx, repository, bytes.NewReader(content), d, "")
			require.NoError(w.T, err)
			node.cache.Keep(ctx, p)
		}
	}
	if m.signature != nil {
		w.fetch(node, repository, m.signature)
	}
	if m.child != nil {
		w.fetch(node, repository, m.child)
		node.cache.Pulled(repository, digest.FromBytes(m.child.manifest))
	}
}

// cancelAfter cancels a request after the given number of storage operations.
func (w *cacheModel) cancelAfter(operations int, cancel func()) {
	w.Groups.Mu.Lock()
	defer w.Groups.Mu.Unlock()
	w.Groups.Count = nil
	if cancel != nil {
		w.Groups.Count = func(string, string) {
			if operations--; operations < 0 {
				cancel()
			}
		}
	}
}

func (w *cacheModel) reserve(node cacheNode, p mirrorcache.Part) bool {
	ctx, cancel := context.WithCancel(w.T.Context())
	defer cancel()
	if w.rand != nil && w.rand.IntN(3) == 0 {
		w.cancelAfter(w.rand.IntN(200), cancel)
		defer w.cancelAfter(0, nil)
	}
	err := node.cache.Reserve(ctx, p)
	if err != nil && ctx.Err() == nil {
		require.ErrorIs(w.T, err, mirrorcache.ErrNoSpace)
	}
	return err == nil
}

func (w *cacheModel) pull(node cacheNode, repository string, n int) {
	m := upstreamImage(w.T, n)
	w.fetch(node, repository, m, fmt.Sprint("v", n))
	d := digest.FromBytes(m.manifest)
	node.cache.Pulled(repository, d)
	require.NoError(w.T, node.cache.StorePulls(w.T.Context())) // Start would do this in the background
	w.pulled[repository+"@"+string(d)] = w.DB().Options().Now()
}

// push pushes an image that shares a layer with mirrored images.
func (w *cacheModel) push(node cacheNode, repository string, n int) {
	config, own, shared := imagestest.PutBlob(w.T, node.Store, repository, []byte("{}")), imagestest.PutBlob(w.T, node.Store, repository, layer(5000+n)), layer(n%3)
	_, err := node.Mount(w.T.Context(), repository, "docker.io/a", digest.FromBytes(shared), "anna")
	if errors.Is(err, images.ErrBlobUnknown) {
		imagestest.PutBlob(w.T, node.Store, repository, shared)
	} else {
		require.NoError(w.T, err)
	}
	m, err := node.PutManifest(w.T.Context(), repository, images.PutManifest{Content: imagestest.Image(w.T, config, nil, own, imagestest.Describe(shared, v1.MediaTypeImageLayer)), Tags: []string{"pushed"}, By: "anna"})
	require.NoError(w.T, err)
	w.pushed[repository+"@"+string(m.Digest)] = m
}

// here returns the mirrored images that are currently in the cache.
func (w *cacheModel) here(node cacheNode) map[string]time.Time {
	here := make(map[string]time.Time)
	for name, at := range w.pulled {
		repository, d, _ := strings.Cut(name, "@")
		if _, err := node.Manifest(w.T.Context(), repository, digest.Digest(d)); err == nil {
			here[name] = at
		}
	}
	return here
}

// bytes returns the size of the mirrored repositories, including deleted images that can be
// restored. Blobs used only by pushed images are excluded. A blob that both pushed and mirrored
// images use is included only if withShared is true.
func (w *cacheModel) bytes(node cacheNode, withShared bool) (sum int64) {
	seen, mirrored := make(map[digest.Digest]bool), make(map[string][]byte) // manifests of each repository
	for name := range w.Existing("manifest:docker.io/") {
		repository, d, _ := strings.Cut(name, "@")
		rec, err := w.DB().Records().Read(w.T.Context(), db.ManifestKey("docker.io/"+repository, digest.Digest(d)))
		require.NoError(w.T, err)
		if !db.Visible(rec) && !db.Restorable(rec) {
			continue
		}
		m, err := db.DescribeManifest(digest.Digest(d), rec)
		require.NoError(w.T, err)
		if m.Origin == "" {
			continue
		}
		content, err := w.DB().Content(w.T.Context(), rec)
		require.NoError(w.T, err)
		mirrored[repository] = append(mirrored[repository], content...)
		if !seen[m.Digest] {
			seen[m.Digest] = true
			sum += m.Size
		}
	}
	for name := range w.Existing("member:docker.io/") {
		repository, d, _ := strings.Cut(name, "@")
		b, err := node.Blob(w.T.Context(), "docker.io/"+repository, digest.Digest(d))
		if errors.Is(err, images.ErrBlobUnknown) { // the blob is condemned
			continue
		}
		require.NoError(w.T, err)
		if !seen[b.Digest] && (withShared && bytes.Contains(mirrored[repository], []byte(d)) || !w.ofPushed("docker.io/"+repository, b.Digest)) {
			seen[b.Digest] = true
			sum += b.Size
		}
	}
	return sum
}

// ofPushed reports whether a pushed image in the repository uses the blob.
func (w *cacheModel) ofPushed(repository string, d digest.Digest) bool {
	for name, m := range w.pushed {
		if strings.HasPrefix(name, repository+"@") && bytes.Contains(m.Content, []byte(d)) {
			return true
		}
	}
	return false
}

// The cache never exceeds its size limit. It evicts the least recently pulled images first, even if
// they share layers, and never evicts pushed images.
func TestCacheModel(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	var evicted atomic.Int64
	if seedtest.IsDefault() {
		t.Cleanup(func() { require.Positive(t, evicted.Load()) }) // runs after all seeds have finished
	}
	seedtest.Run(t, "", 0, 6, func(t *testing.T, seed uint64) {
		t.Parallel()
		groups := imagestest.NewMemStore(1)
		if seed%3 == 2 {
			groups = imagestest.NewMemStore(1, 2, 3)
		}
		r := rand.New(rand.NewPCG(seed, 2))
		w := &cacheModel{Registry: imagestest.NewRegistry(t, groups), rand: r, space: 60_000 + r.Int64N(200_000), pulled: make(map[string]time.Time), pushed: make(map[string]*db.Manifest)}
		w.restart(0)
		w.restart(1)
		w.push(w.nodes[0], "docker.io/a", 1) // pushed before the name was mirrored
		for range 40 {
			w.Advance(time.Duration(2+r.IntN(30)) * time.Minute)
			node := w.nodes[r.IntN(2)]
			before := w.here(node)
			switch n := r.IntN(20); {
			case n < 15:
				w.pull(node, []string{"docker.io/a", "docker.io/b"}[r.IntN(2)], r.IntN(25))
			case n < 18:
				w.push(node, "team/app", r.IntN(10))
			case n == 18:
				w.restart(r.IntN(2))
			default:
				w.Pass(1)
			}
			after := w.here(w.nodes[r.IntN(2)])
			for gone, at := range before {
				if _, ok := after[gone]; ok {
					continue
				}
				evicted.Add(1)
				for stays, later := range before {
					if _, ok := after[stays]; ok {
						require.True(t, at.Before(later), "%s went, and %s is here, which was pulled %s earlier", gone, stays, at.Sub(later))
					}
				}
			}
			require.LessOrEqual(t, w.bytes(w.nodes[0], false), w.space)
			mirrored, err := w.nodes[1].cache.Mirrored(t.Context())
			require.NoError(t, err)
			require.LessOrEqual(t, mirrored, w.bytes(w.nodes[1], true), "nothing counts that is gone")
			for name, m := range w.pushed {
				repository, _, _ := strings.Cut(name, "@")
				imagestest.RequireComplete(t, w.nodes[r.IntN(2)].Store, repository, m)
			}
		}
		w.Pass(imagestest.Long)
		if seed%2 == 0 { // simulate a mirror from before the mirror list existed
			groups.Lose(t, db.MirroredList)
			w.restart(1)
		}
		require.NoError(t, w.nodes[1].cache.Enforce(t.Context()))
		mirrored, err := w.nodes[0].cache.Mirrored(t.Context())
		require.NoError(t, err)
		require.Equal(t, w.bytes(w.nodes[0], true), mirrored)
		for name, m := range w.pushed {
			repository, _, _ := strings.Cut(name, "@")
			imagestest.RequireComplete(t, w.nodes[0].Store, repository, m)
		}
		require.Empty(t, w.Fsck(false))
	})
}

// A client can finish reading a layer while its image is evicted.
func TestCacheReaders(t *testing.T) {
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3)), space: 500_000, pulled: make(map[string]time.Time)}
	w.restart(0)
	w.restart(1)
	w.nodes[0].SetRules(imagestest.Releases) // tags such as v1 are immutable, but mirrored ones can still be evicted
	content := imagestest.Random(400_000, 1)
	m := &mirroredImage{blobs: [][]byte{content}, manifest: imagestest.Image(t, imagestest.Describe(content, v1.MediaTypeImageConfig), nil)}
	w.fetch(w.nodes[0], "docker.io/a", m, "v1")
	b, err := w.nodes[1].Blob(t.Context(), "docker.io/a", digest.FromBytes(content))
	require.NoError(t, err)
	reader := b.Reader(t.Context(), 0, -1)
	defer reader.Close()
	begin := make([]byte, 1000)
	_, err = io.ReadFull(reader, begin)
	require.NoError(t, err)

	next := imagestest.Random(450_000, 2)
	part := mirrorcache.Part{Repository: "docker.io/b", Digest: digest.FromBytes(next), Size: int64(len(next)), Manifest: true}
	require.ErrorIs(t, w.nodes[0].cache.Reserve(t.Context(), part), mirrorcache.ErrNoSpace, "its client may still have to ask for layers")
	w.Advance(time.Hour / 2)
	require.NoError(t, w.nodes[0].cache.Reserve(t.Context(), part))
	_, err = w.nodes[1].Blob(t.Context(), "docker.io/a", b.Digest)
	require.ErrorIs(t, err, images.ErrBlobUnknown)
	rest, err := io.ReadAll(reader)
	require.NoError(t, err)
	require.True(t, bytes.Equal(content, append(begin, rest...)))
	_, err = w.nodes[1].Undelete(t.Context(), images.Undelete{Repository: "docker.io/a", Tag: "v1"})
	require.ErrorIs(t, err, images.ErrTooLate)
}

// When a tag moves in the upstream registry, the tag's previous image stays cached for as long as
// any other image, and appears in the tag's history. Images that were pushed to the same repository
// never expire.
func TestCacheKeeps(t *testing.T) {
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3)), keep: 90 * imagestest.Day, pulled: make(map[string]time.Time), pushed: make(map[string]*db.Manifest)}
	w.restart(0)
	node := w.nodes[0]
	w.push(node, "docker.io/a", 1)
	former, now := upstreamImage(t, 0), upstreamImage(t, 3)
	there := func() (there []bool) {
		require.NoError(t, node.cache.Enforce(t.Context()))
		versions, err := node.History(t.Context(), "docker.io/a", "v1")
		require.NoError(t, err)
		for _, v := range versions {
			there = append(there, v.There)
		}
		return there
	}
	w.fetch(node, "docker.io/a", former, "v1")
	w.Advance(50 * imagestest.Day)
	node.cache.Pulled("docker.io/a", digest.FromBytes(former.manifest))
	w.Advance(imagestest.Day)
	w.fetch(node, "docker.io/a", now, "v1")
	w.Advance(88 * imagestest.Day)
	require.Equal(t, []bool{true, true}, there())
	node.cache.Pulled("docker.io/a", digest.FromBytes(now.manifest))
	w.Advance(2 * imagestest.Day)
	require.Equal(t, []bool{true, false}, there())
	w.Advance(365 * imagestest.Day)
	require.Equal(t, []bool{false, false, false}, there(), "the first is the deletion")
	for _, m := range w.pushed {
		imagestest.RequireComplete(t, node.Store, "docker.io/a", m)
	}
}

func TestCacheKeepsRunningImages(t *testing.T) {
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), keep: imagestest.Day, pulled: make(map[string]time.Time)}
	w.restart(0)
	node := w.nodes[0]
	signed, index := upstreamImage(t, 1), upstreamImage(t, 4)
	w.fetch(node, "docker.io/a", signed, "signed")
	w.fetch(node, "docker.io/a", index, "index")
	w.fetch(node, "docker.io/a", upstreamImage(t, 0), "unused")
	runs := []running.Image{{Repository: "docker.io/a", Reference: "signed"}, {Repository: "docker.io/a", Reference: string(digest.FromBytes(index.child.manifest))}}
	require.NoError(t, running.Replace(t.Context(), node.Store, running.Report{Environment: "production", Images: runs}))
	w.Advance(30 * imagestest.Day)
	require.NoError(t, node.cache.Enforce(t.Context()))
	w.Advance(time.Hour)
	_ = node.cache.Free(t.Context(), 1<<30) // The cache cannot free that much.
	require.Equal(t, []string{"index", "signed"}, imagestest.TagsOf(t, node.Store, "docker.io/a"))
	for _, m := range []*mirroredImage{signed, signed.signature, index.child} {
		stored, err := node.Manifest(t.Context(), "docker.io/a", digest.FromBytes(m.manifest))
		require.NoError(t, err)
		imagestest.RequireComplete(t, node.Store, "docker.io/a", stored)
	}

	_, err := running.Remove(t.Context(), node.Store, "production")
	require.NoError(t, err)
	w.Advance(2 * imagestest.Day)
	require.NoError(t, node.cache.Enforce(t.Context()))
	_, err = node.Tag(t.Context(), "docker.io/a", "signed")
	require.ErrorIs(t, err, images.ErrTagUnknown)
}

// When the disk is full, mirrored images are evicted immediately to free space.
func TestCacheLeavesTheDiskToPushes(t *testing.T) {
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), pulled: make(map[string]time.Time)}
	w.restart(0)
	node := w.nodes[0]
	for n, size := range []int{300_000, 200_000} {
		content := imagestest.Random(size, uint64(n))
		m := &mirroredImage{blobs: [][]byte{content}, manifest: imagestest.Image(t, imagestest.Describe(content, v1.MediaTypeImageConfig), nil)}
		w.fetch(node, "docker.io/a", m, fmt.Sprint("v", n))
		w.Advance(time.Hour)
	}
	before := w.Keys("chunk:")
	require.NoError(t, node.cache.Free(t.Context(), 1000))
	require.Equal(t, []string{"v1"}, imagestest.TagsOf(t, node.Store, "docker.io/a"))
	require.Less(t, w.Keys("chunk:"), before)
}

// A deleted image can be restored until the cache needs its space. This is true even if clients
// requested the image again while the cache was full.
func TestCacheDropsDeletedImages(t *testing.T) {
	for _, n := range []int{0, 4} { // an image, and an index
		w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), space: 1 << 20, pulled: make(map[string]time.Time)}
		w.restart(0)
		node, ctx := w.nodes[0], t.Context()
		w.pull(node, "docker.io/a", n)
		_, err := imagestest.AsAdmin(node, "bob").RemoveRepository(ctx, images.RemoveRepository{Repository: "docker.io/a"})
		require.NoError(t, err)
		full := mirrorcache.Part{Repository: "docker.io/b", Digest: digest.FromString("b"), Size: w.space - 2000, Manifest: true}
		node.cache.Keep(ctx, full)
		w.pull(node, "docker.io/a", n)
		node.cache.Release(ctx, full)

		w.Advance(time.Hour / 2)
		require.NoError(t, node.cache.Reserve(ctx, mirrorcache.Part{Repository: "docker.io/c", Digest: digest.FromString("c"), Size: w.space, Manifest: true}))
	}
}

// A layer that is being fetched still counts towards the limit when another image that uses it is
// evicted.
func TestCacheCountsFetchedContent(t *testing.T) {
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), space: 100_000, pulled: make(map[string]time.Time)}
	w.restart(0)
	node := w.nodes[0]
	shared, own := imagestest.Random(60_000, 1), imagestest.Random(50_000, 2)
	name := func(content []byte) v1.Descriptor { return imagestest.Describe(content, v1.MediaTypeImageLayer) }
	w.fetch(node, "docker.io/a", &mirroredImage{blobs: [][]byte{own}, manifest: imagestest.Image(t, name(own), nil, name(shared))}, "old")
	w.Advance(time.Hour / 2)
	w.fetch(node, "docker.io/a", &mirroredImage{manifest: imagestest.Image(t, name(shared), nil)}, "new")
	require.NoError(t, node.cache.Reserve(t.Context(), mirrorcache.Part{Repository: "docker.io/a", Digest: digest.FromBytes(shared), Size: 60_000}))
	require.Equal(t, []string{"new"}, imagestest.TagsOf(t, node.Store, "docker.io/a"))
	used, err := node.cache.Mirrored(t.Context())
	require.NoError(t, err)
	require.Greater(t, used, int64(60_000))
}

// Images from an upstream registry that is no longer configured are kept, because they could not be
// fetched again. They do not count towards the limit.
func TestCacheKeepsContentNoLongerMirrored(t *testing.T) {
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), space: 500_000, pulled: make(map[string]time.Time)}
	w.restart(0)
	image := func(seed uint64) *mirroredImage {
		content := imagestest.Random(300_000, seed)
		return &mirroredImage{blobs: [][]byte{content}, manifest: imagestest.Image(t, imagestest.Describe(content, v1.MediaTypeImageConfig), nil)}
	}
	w.fetch(w.nodes[0], "quay.io/a", image(1), "v1")
	w.has = func(repository string) bool { return strings.HasPrefix(repository, "docker.io/") }
	w.restart(0)
	for seed := range uint64(3) {
		w.Advance(time.Hour)
		w.fetch(w.nodes[0], "docker.io/a", image(2+seed), "v1")
	}
	w.Advance(time.Hour)
	require.NoError(t, w.nodes[0].cache.Free(t.Context(), 1<<40))
	_, err := w.nodes[0].Tagged(t.Context(), "docker.io/a", "v1")
	require.ErrorIs(t, err, images.ErrManifestUnknown)
	m, err := w.nodes[0].Tagged(t.Context(), "quay.io/a", "v1")
	require.NoError(t, err)
	imagestest.RequireComplete(t, w.nodes[0].Store, "quay.io/a", m)
}

// An eviction stores the buffered pulls before it reads their times, so it must wait for pulls that
// another goroutine is still writing.
func TestStoringPullsWaitsForEarlierCall(t *testing.T) {
	groups := imagestest.NewInterrupted(imagestest.NewMemStore(1))
	cache := mirrorcache.New(imagestest.NewStore(t, groups, db.Options{}), mirrorcache.Options{})
	cache.Pulled("docker.io/a", digest.FromString("a"))
	var second error
	groups.Interrupt(0, func() {
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		second = cache.StorePulls(short)
	})
	require.NoError(t, cache.StorePulls(t.Context()))
	require.ErrorIs(t, second, context.DeadlineExceeded)
}

// A miss in a full cache evicts the oldest image without looking at all the others.
func TestMissInFullCacheExaminesFewEntries(t *testing.T) {
	const held = 100
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), pulled: make(map[string]time.Time)}
	image := func(seed uint64) *mirroredImage {
		content := imagestest.Random(100, seed)
		return &mirroredImage{blobs: [][]byte{content}, manifest: imagestest.Image(t, imagestest.Describe(content, v1.MediaTypeImageConfig), nil)}
	}
	examined := 0
	w.has = func(string) bool {
		examined++
		return true
	}
	w.space = held * int64(100+len(image(0).manifest))
	w.restart(0)
	for seed := range uint64(held + 5) {
		w.Advance(time.Hour)
		examined = 0
		w.fetch(w.nodes[0], "docker.io/a", image(seed))
		if seed >= held {
			require.True(t, seed == held || examined < 20, "only the first eviction reads all entries: %d", examined)
			_, err := w.Manifest(t.Context(), "docker.io/a", digest.FromBytes(image(seed-held).manifest))
			require.ErrorIs(t, err, images.ErrManifestUnknown)
		}
	}
	require.EqualValues(t, 5, w.nodes[0].cache.Stats().Removed)
}

func TestEvictionSkipsADamagedImage(t *testing.T) {
	w := &cacheModel{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), space: 1 << 20}
	w.restart(0)
	damaged := upstreamImage(t, 0)
	w.fetch(w.nodes[0], "docker.io/a", damaged, "damaged")
	w.Advance(time.Hour)
	w.fetch(w.nodes[0], "docker.io/a", upstreamImage(t, 2), "intact")
	w.Advance(time.Hour)
	w.Groups.FlipLastBit(db.CatalogList, db.BackrefList("docker.io/a", digest.FromBytes(damaged.manifest)))
	w.restart(0)
	require.NoError(t, w.nodes[0].cache.Free(t.Context(), 1<<40))
	require.Equal(t, []string{"damaged"}, imagestest.TagsOf(t, w.Store, "docker.io/a"))
}
