package images_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// removedReleases is a removed repository "r" of signed indexes that share a platform.
type removedReleases struct {
	groups    *imagestest.MemStore
	manifests map[digest.Digest]*db.Manifest
	tags      map[string]digest.Digest
	pushed    map[string]time.Time // the time by which retention ranks each tag
	// needs lists the manifests and tags that must be back before a tag or a manifest.
	needs map[string][]string
}

func removeReleases(t *testing.T, groups *imagestest.MemStore, seed uint64, releases int) *removedReleases {
	r := &removedReleases{groups: groups, manifests: map[digest.Digest]*db.Manifest{}, tags: map[string]digest.Digest{}, needs: map[string][]string{}}
	s := imagestest.NewStore(t, groups, db.Options{})
	add := func(m *db.Manifest) *db.Manifest {
		r.manifests[m.Digest] = m
		return m
	}
	seed *= 1000
	shared := add(imagestest.PutImage(t, s, "r", seed, "base"))
	for n := range uint64(releases) {
		time.Sleep(time.Second)
		tag := fmt.Sprint("v", n)
		own := add(imagestest.PutImage(t, s, "r", seed+1+n))
		index := add(imagestest.PutIndex(t, s, "r", tag, own, shared))
		add(imagestest.Sign(t, s, "r", index, ".sig", seed+500+n))
		single := add(imagestest.PutImage(t, s, "r", seed+200+n, tag+"-tools"))
		add(imagestest.Sign(t, s, "r", single, ".sig", seed+700+n))
		r.needs[string(index.Digest)] = []string{string(own.Digest), string(shared.Digest)}
		r.needs[tag] = []string{images.DigestTag(index.Digest) + ".sig", string(add(imagestest.Attach(t, s, "r", index, "sbom")).Digest)}
		r.needs[tag+"-tools"] = []string{images.DigestTag(single.Digest) + ".sig"}
	}
	for _, tag := range imagestest.TagsOf(t, s, "r") {
		r.tags[tag] = imagestest.Resolve(t, s, "r", tag)
	}
	r.pushed = pushTimes(t, s)
	time.Sleep(time.Minute)
	_, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
	require.NoError(t, err)
	time.Sleep(time.Minute)
	return r
}

func pushTimes(t *testing.T, s *images.Store) map[string]time.Time {
	tags, err := s.ReadTags(t.Context(), "r", imagestest.TagsOf(t, s, "r"))
	require.NoError(t, err)
	times := make(map[string]time.Time)
	for _, tag := range tags {
		last, err := s.DB().LastPush(t.Context(), "r", tag.Name, tag.TagChange)
		require.NoError(t, err)
		times[tag.Name] = tag.RankOf(tag.Digest, last).UTC()
	}
	return times
}

// present returns the tags and manifests that exist, and checks that they are complete.
func (r *removedReleases) present(t *testing.T, s *images.Store) (names []string) {
	for d, m := range r.manifests {
		if _, err := s.Manifest(t.Context(), "r", d); err == nil {
			imagestest.RequireComplete(t, s, "r", m)
			names = append(names, string(d))
		}
	}
	for name, d := range r.tags {
		if tag, err := s.Tag(t.Context(), "r", name); err == nil {
			require.Equal(t, d, tag.Digest)
			require.Contains(t, names, string(d), "the image of %s", name)
			names = append(names, name)
		}
	}
	for _, name := range names {
		require.Subset(t, names, r.needs[name], "what %s needs", name)
	}
	return names
}

func namesIn(done images.Undeleted) []string {
	names := slices.Clone(done.Tags)
	for _, d := range done.Manifests {
		names = append(names, string(d))
	}
	return names
}

// unevenWrites delays each write by a random time, so that the workers overtake each other.
type unevenWrites struct {
	kv.Store
	mu            sync.Mutex
	random        *rand.Rand
	running, most int
}

func withUnevenWrites(s kv.Store, seed uint64) *unevenWrites {
	return &unevenWrites{Store: s, random: rand.New(rand.NewPCG(seed, 1))}
}

func (s *unevenWrites) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	s.mu.Lock()
	delay := time.Duration(s.random.ExpFloat64() * float64(time.Millisecond))
	s.running++
	s.most = max(s.most, s.running)
	s.mu.Unlock()
	time.Sleep(delay)
	s.mu.Lock()
	s.running--
	s.mu.Unlock()
	return s.Store.Write(ctx, group, key, w)
}

func TestUndeleteOfRepositoryKeepsItsOrders(t *testing.T) {
	longtest.Skip(t)
	for seed := range uint64(6) {
		synctest.Test(t, func(t *testing.T) {
			groups := []uint32{1, 2, 3}[:1+seed%2*2]
			r := removeReleases(t, imagestest.NewMemStore(groups...), seed, 10)
			slow := withUnevenWrites(r.groups, seed)
			s := imagestest.NewStore(t, slow, db.Options{})
			var mu sync.Mutex
			var announced []string
			s.Watch(func(_ context.Context, c images.Change) {
				mu.Lock()
				defer mu.Unlock()
				// A signature may return before its tag, which is then a change of its own.
				if len(c.Tags) == 0 || images.AttachedTo(c.Tags[0]) == "" || !slices.Contains(announced, string(c.Digest)) {
					announced = append(announced, string(c.Digest))
				}
				announced = append(announced, c.Tags...)
			})
			done, err := s.Undelete(t.Context(), images.Undelete{Repository: "r"})
			require.NoError(t, err)
			time.Sleep(time.Second) // for the writes to the slowest group

			all := r.present(t, s)
			require.Len(t, all, len(r.manifests)+len(r.tags))
			require.ElementsMatch(t, all, namesIn(done))
			require.ElementsMatch(t, all, announced, "everything is announced once")
			for i, name := range announced {
				require.Subset(t, announced[:i], r.needs[name], "what is announced before %s", name)
			}
			require.Equal(t, r.pushed, pushTimes(t, s))
			require.Greater(t, slow.most, 16*len(groups), "one manifest has fewer concurrent writes")
		})
	}
}

func TestUndeleteOfRepositoryYieldsToPulls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := removeReleases(t, imagestest.NewMemStore(1), 1, 5)
		slow := withUnevenWrites(r.groups, 1)
		s := imagestest.NewStore(t, slow, db.Options{})
		pull := func() { s.Pulled("other", digest.FromString("other")) }
		pull()
		s.Watch(func(context.Context, images.Change) { pull() })
		done, err := s.Undelete(t.Context(), images.Undelete{Repository: "r"})
		require.NoError(t, err)
		require.Len(t, done.Manifests, len(r.manifests))
		require.LessOrEqual(t, slow.most, 5, "the writes of one manifest")
	})
}

func TestKilledUndeleteOfRepositoryIsFinishedByTheNext(t *testing.T) {
	longtest.Skip(t)
	const stride = 13
	for operations, wasKilled := int64(1), true; wasKilled; operations += imagestest.Stride(stride) {
		synctest.Test(t, func(t *testing.T) {
			seed := uint64(operations)
			r := removeReleases(t, imagestest.NewMemStore(1), seed, 3)
			dying := imagestest.NewInterrupted(r.groups)
			killed := imagestest.NewStore(t, withUnevenWrites(dying, seed), db.Options{})
			dying.Interrupt(operations, nil)
			done, _ := killed.Undelete(t.Context(), images.Undelete{Repository: "r"})
			time.Sleep(time.Minute)
			wasKilled = dying.Left.Load() <= 0

			s := imagestest.NewStore(t, r.groups, db.Options{})
			survivors := r.present(t, s)
			require.Subset(t, survivors, namesIn(done), "killed after %d operations", operations)
			if len(survivors) < len(r.manifests)+len(r.tags) {
				_, err := s.Undelete(t.Context(), images.Undelete{Repository: "r"})
				require.NoError(t, err, "killed after %d operations", operations)
			}
			require.Len(t, r.present(t, s), len(r.manifests)+len(r.tags), "killed after %d operations", operations)
			require.Equal(t, slices.Sorted(maps.Keys(r.tags)), imagestest.TagsOf(t, s, "r"))
			require.Equal(t, r.pushed, pushTimes(t, s), "killed after %d operations", operations)
		})
	}
}

// One worker begins with the index and needs the child, and another does the reverse.
func TestUndeleteOfRepositoryWithIndexesAboutTheirChildren(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			s := imagestest.NewStore(t, withUnevenWrites(imagestest.NewMemStore(1), seed), db.Options{})
			child := imagestest.PointTo(imagestest.PutImage(t, s, "r", seed))
			var indexes []*db.Manifest
			for _, tag := range []string{"a", "b"} {
				index := registrytest.IndexOf(child)
				index.Subject = &child
				index.Annotations = map[string]string{v1.AnnotationRefName: tag}
				content, err := json.Marshal(index)
				require.NoError(t, err)
				indexes = append(indexes, imagestest.Put(t, s, "r", content, tag))
			}
			_, err := imagestest.AsAdmin(s, "").RemoveRepository(t.Context(), images.RemoveRepository{Repository: "r"})
			require.NoError(t, err)
			done, err := s.Undelete(t.Context(), images.Undelete{Repository: "r"})
			require.NoError(t, err)
			require.Len(t, done.Manifests, 3)
			require.Equal(t, []string{"a", "b"}, done.Tags)
			for _, index := range indexes {
				imagestest.RequireComplete(t, s, "r", index)
			}
		})
	}
}
