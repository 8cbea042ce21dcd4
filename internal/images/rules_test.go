package images_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestImmutableTagStays(t *testing.T) {
	imagestest.EachCluster(t, func(t *testing.T, groups *imagestest.MemStore) {
		s := imagestest.NewStore(t, groups, db.Options{Rules: imagestest.Releases})
		if groups.Down[2] { // setting an immutable tag needs all groups
			groups.Start(2)
		}
		first := imagestest.PutImage(t, s, "r", 1, "v1", "latest", "v1-dev")
		other := imagestest.PutImage(t, s, "r", 2, "latest", "v1-dev")
		var rule *db.PolicyError
		_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: other.Content, Tags: []string{"v1"}})
		require.ErrorAs(t, err, &rule)
		require.ErrorIs(t, err, db.ErrDenied)
		require.Equal(t, "releases", rule.Rule)
		require.False(t, rule.Kept)
		_, err = s.PutManifest(t.Context(), "r", images.PutManifest{Content: first.Content, Tags: []string{"v1"}})
		require.NoError(t, err, "the same again changes nothing")

		require.ErrorAs(t, imagestest.DeleteTag(t.Context(), s, "r", "v1", ""), &rule)
		require.True(t, rule.Kept)
		require.ErrorAs(t, imagestest.DeleteManifest(t.Context(), s, "r", first.Digest, ""), &rule)
		require.True(t, rule.Kept)
		tag, err := s.Tag(t.Context(), "r", "v1")
		require.NoError(t, err)
		require.Equal(t, first.Digest, tag.Digest)
		_, err = s.Manifest(t.Context(), "r", first.Digest)
		require.NoError(t, err)
		require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "v1-dev", ""))

		// While the rule is disabled, the tag can be deleted. Once the rule applies again, the tag
		// can only be recreated with its original image.
		s.DB().SetRules(nil)
		require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", first.Digest, ""))
		s.DB().SetRules(imagestest.Releases)
		_, err = s.PutManifest(t.Context(), "r", images.PutManifest{Content: other.Content, Tags: []string{"v1"}})
		require.ErrorAs(t, err, &rule)
		require.Equal(t, []string{"latest"}, imagestest.TagsOf(t, s, "r"), "a refused push leaves no tag")
		imagestest.Put(t, s, "r", first.Content, "v1")
	})
}

// A push that loses the vote on one immutable tag moves none of its other tags. The API sets
// ConditionalTag to the tag in the request's path, even if the request has no condition.
func TestLostVoteMovesNoOtherTag(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), db.Options{Rules: imagestest.Releases})
	winner := imagestest.PutImage(t, s, "r", 1, "latest")
	loser := imagestest.PutImage(t, s, "r", 2)
	require.NoError(t, s.DecideTag(t.Context(), "r", "v1", winner.Digest))

	_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: loser.Content, Tags: []string{"latest", "v1"}, ConditionalTag: "latest"})
	require.ErrorIs(t, err, db.ErrDenied)
	require.Equal(t, winner.Digest, imagestest.Resolve(t, s, "r", "latest"))
}

// Fifty clients on two or ten registries set the same immutable tag concurrently, with delayed and
// lost messages and concurrent readers. At most one value wins, and a value that was read never
// changes.
func TestRaceForAnImmutableTag(t *testing.T) {
	longtest.SkipConcurrent(t)
	for seed := range uint64(6) { // every combination of registry count and loss rate
		groups := kvtest.NewMem(1, 2, 3)
		var stores []*images.Store
		for range []int{2, 10}[seed%2] {
			stores = append(stores, imagestest.NewStore(t, groups, db.Options{Rules: imagestest.Releases}))
		}
		var content [][]byte
		for i := range 50 {
			content = append(content, imagestest.PutImage(t, stores[0], "r", uint64(i)).Content)
		}
		lost := errors.New("lost")
		r := rand.New(rand.NewPCG(seed, 1))
		loss := float64(seed/2%3) * 0.02 // the groups call the fault function one at a time
		groups.SetFaults(func(uint32, string, string) (before, after error) {
			if r.Float64() < loss {
				before = lost
			} else if r.Float64() < loss {
				after = lost
			}
			return before, after
		}, func() time.Duration { return rand.N(time.Millisecond) })
		var mu sync.Mutex
		seen := make(map[digest.Digest]string)
		note := func(d digest.Digest, by string) {
			mu.Lock()
			defer mu.Unlock()
			seen[d] = by
		}
		var running sync.WaitGroup
		refused := 0
		for i := range content {
			s := stores[i%len(stores)]
			running.Go(func() {
				m, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: content[i], Tags: []string{"v1"}})
				var rule *db.PolicyError
				switch {
				case err == nil:
					note(m.Digest, fmt.Sprint("pushed by ", i))
				case errors.As(err, &rule):
					mu.Lock()
					refused++
					mu.Unlock()
				}
			})
			running.Go(func() {
				for range 20 {
					if tag, err := s.Tag(t.Context(), "r", "v1"); err == nil {
						note(tag.Digest, fmt.Sprint("read by ", i))
					}
				}
			})
		}
		running.Wait()
		groups.SetFaults(nil, nil)
		// If a Paxos proposal failed midway, the next push completes it.
		_, err := stores[1].PutManifest(t.Context(), "r", images.PutManifest{Content: content[0], Tags: []string{"v1"}})
		if err != nil {
			require.ErrorIs(t, err, db.ErrDenied)
		}
		tag, err := stores[0].Tag(t.Context(), "r", "v1")
		require.NoError(t, err)
		note(tag.Digest, "read in the end")
		require.Len(t, seen, 1, "seed %d", seed)
		require.NotZero(t, refused)
		_, err = stores[0].Manifest(t.Context(), "r", tag.Digest)
		require.NoError(t, err)
	}
}

// A push that loses the race for an immutable tag after storing its manifest is refused. The
// manifest stays intact and untagged, because another client may have pushed it by digest. A
// retention rule for untagged manifests removes it completely.
func TestLosersOfAnImmutableTag(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	a, b := imagestest.NewRegistry(t, groups), imagestest.NewRegistry(t, groups)
	rules := *imagestest.Releases
	rules.Retention = []policy.Retention{{Name: "sweep", Repositories: policy.Patterns{"**"}, Untagged: 7 * imagestest.Day}}
	a.DB().SetRules(&rules)
	b.DB().SetRules(&rules)
	var winner *db.Manifest
	racing := &kvtest.Interleaved{Store: groups, Key: db.BallotKey("r", "v1") + "*"}
	racing.Action = func() { winner = imagestest.PutImage(t, b.Store, "r", 100, "v1") }
	slow := imagestest.NewStore(t, racing, db.Options{Rules: &rules})
	config, layer := imagestest.PutBlob(t, slow, "r", imagestest.Random(10, 1)), imagestest.PutBlob(t, slow, "r", imagestest.Random(10, 2))
	late := imagestest.Image(t, config, nil, layer)
	_, err := slow.PutManifest(t.Context(), "r", images.PutManifest{Content: late, Tags: []string{"v1"}})
	require.ErrorIs(t, err, db.ErrDenied)
	_, err = a.Manifest(t.Context(), "r", digest.FromBytes(late))
	require.NoError(t, err)

	var running sync.WaitGroup
	for i := range 20 {
		running.Go(func() {
			s := []*images.Store{a.Store, b.Store}[i%2]
			blob := imagestest.PutBlob(t, s, "r", imagestest.Random(100, uint64(200+i)))
			_, err := s.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, blob, nil), Tags: []string{"v2"}})
			if err != nil && !errors.Is(err, db.ErrDenied) {
				t.Error(err)
			}
		})
	}
	running.Wait()
	second, err := a.Tagged(t.Context(), "r", "v2")
	require.NoError(t, err)

	a.Advance(8 * imagestest.Day)
	require.Contains(t, a.Retain(), digest.FromBytes(late).String())
	a.Pass(imagestest.Long)
	require.ElementsMatch(t, []string{"r@" + string(winner.Digest), "r@" + string(second.Digest)}, slices.Collect(a.Existing("manifest:")))
	require.Len(t, slices.Collect(a.Existing("blob:")), 3)
}

// If one request deletes a manifest while another request points an immutable tag at that manifest,
// one of the two requests fails.
func TestImmutableTagAgainstDeletion(t *testing.T) {
	groups := imagestest.NewMemStore(1, 2, 3)
	a, b := imagestest.NewStore(t, groups, db.Options{Rules: imagestest.Releases}), imagestest.NewStore(t, groups, db.Options{Rules: imagestest.Releases})
	for i := range 40 {
		repository := fmt.Sprint("r", i)
		m := imagestest.PutImage(t, a, repository, uint64(i), "moving")
		var deleted, pushed error
		var running sync.WaitGroup
		running.Go(func() { deleted = imagestest.DeleteManifest(t.Context(), a, repository, m.Digest, "") })
		running.Go(func() {
			time.Sleep(time.Duration(i*20) * time.Microsecond)
			_, pushed = b.PutManifest(t.Context(), repository, images.PutManifest{Content: m.Content, Tags: []string{"v1"}})
		})
		running.Wait()
		require.NoError(t, pushed)
		tag, err := a.Tag(t.Context(), repository, "v1")
		require.NoError(t, err, "run %d: it was acknowledged; the deletion says %v", i, deleted)
		require.Equal(t, m.Digest, tag.Digest)
		_, err = a.Tagged(t.Context(), repository, "v1")
		require.NoError(t, err)
	}
}
