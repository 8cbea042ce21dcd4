package gc_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// budgeted is a registry whose images have 10 kB of their own, and share another 10 kB.
type budgeted struct {
	*imagestest.Registry
	rules  *policy.Rules
	rule   *policy.Retention
	images []*db.Manifest
}

// newBudgeted returns a registry whose budget holds the given number of images.
func newBudgeted(t *testing.T, fitting int64) *budgeted {
	rule := policy.Retention{Name: "ci", Repositories: policy.Patterns{"ci/*"}, Tags: policy.Patterns{"b*"}, Bytes: 15_000 + fitting*10_500}
	b := &budgeted{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), rules: &policy.Rules{Retention: []policy.Retention{rule}}}
	b.rule = &b.rules.Retention[0]
	b.SetRules(b.rules)
	return b
}

// build pushes an image, and lets three days pass.
func (b *budgeted) build(repository string, tags ...string) *db.Manifest {
	base := imagestest.PutBlob(b.T, b.Store, repository, imagestest.Random(10_000, 0))
	own := imagestest.PutBlob(b.T, b.Store, repository, imagestest.Random(10_000, uint64(len(b.images)+1)))
	m := b.Put(repository, imagestest.Image(b.T, base, nil, own), tags...)
	b.images = append(b.images, m)
	b.Advance(3 * imagestest.Day)
	return m
}

func (b *budgeted) pull(repository string, m *db.Manifest) {
	b.Pulled(repository, m.Digest)
	require.NoError(b.T, b.StorePulls(b.T.Context()))
}

func TestBudget(t *testing.T) {
	newestOnly := policy.Retention{Name: "other", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"b*"}, Newest: 1}
	for name, c := range map[string]struct {
		change  func(b *budgeted)
		deleted string // of b0 to b4, of which three fit
	}{
		"oldest go": {func(*budgeted) {}, "b0 b1"},
		"unmatched": {func(b *budgeted) { b.build("ci/a", "v1"); b.build("ci/a"); b.build("shop", "b9") }, "b0 b1"},
		"deleted": {func(b *budgeted) {
			require.NoError(b.T, imagestest.DeleteManifest(b.T.Context(), b, "ci/a", b.images[3].Digest, ""))
		}, "b0"},
		"pushed again":    {func(b *budgeted) { b.Put("ci/a", b.images[0].Content, "b0") }, "b1 b2"},
		"another key":     {func(b *budgeted) { b.rule.Newest = 4 }, "b0"},
		"another rule":    {func(b *budgeted) { b.rules.Retention = append(b.rules.Retention, newestOnly) }, "b0 b1"},
		"everything fits": {func(b *budgeted) { b.rule.Bytes = 1 << 30; b.rules.Retention = append(b.rules.Retention, newestOnly) }, ""},
		"nothing fits":    {func(b *budgeted) { b.rule.Bytes = 1; b.pull("ci/a", b.images[1]); b.Advance(47 * time.Hour) }, "b0 b2 b3"},
		"immutable": {func(b *budgeted) {
			b.rules.Immutable = []policy.Immutable{{Name: "i", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"b0"}}}
		}, "b1 b2"},
		"running": {func(b *budgeted) {
			require.NoError(b.T, running.Replace(b.T.Context(), b.Store, running.Report{Environment: "e", Images: []running.Image{{Repository: "ci/a", Reference: "b0"}}}))
		}, "b1 b2"},
		"platforms":  {func(b *budgeted) { imagestest.PutIndex(b.T, b.Store, "ci/a", "b5", b.build("ci/a"), b.build("ci/a")) }, "b0 b1 b2 b3"},
		"attachment": {func(b *budgeted) { b.build("ci/a", "sha256-"+b.images[4].Digest.Encoded()+".sbom") }, "b0 b1 b2"},
		"foreign layer": {func(b *budgeted) {
			foreign := v1.Descriptor{MediaType: "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip", Digest: digest.FromString("x"), Size: 1 << 40, URLs: []string{"https://example.test/x"}}
			b.Put("ci/a", imagestest.Image(b.T, imagestest.PutBlob(b.T, b.Store, "ci/a", []byte("{}")), nil, foreign), "b5")
		}, "b0 b1"},
		"damage elsewhere": {func(b *budgeted) {
			b.pull("ci/z", b.build("ci/z", "b5"))
			require.NoError(b.T, b.Groups.Write(b.T.Context(), 1, db.PulledList("ci/z"), kv.Write{Data: [][]byte{[]byte("not an entry")}, Append: true}))
			b.rules.Retention = append(b.rules.Retention, newestOnly)
			_, err := gc.New(b.Store, gc.Options{}).PreviewRetention(b.rules).Expired(b.T.Context(), []string{"ci/a"})
			require.ErrorIs(b.T, err, store.ErrSkipped)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBudgeted(t, 3)
			for i := range 5 {
				b.build("ci/a", fmt.Sprint("b", i))
			}
			c.change(b)
			preview, _ := gc.New(b.Store, gc.Options{}).PreviewRetention(b.rules).Expired(t.Context(), []string{"ci/a"})
			deleted := b.Retain()
			require.Equal(t, c.deleted, strings.Join(deleted, " "))
			require.Len(t, slices.DeleteFunc(preview, func(e gc.Expired) bool { return e.IsDeferred() }), len(deleted))
		})
	}
}

func TestBudgetKeepsNewestPrimaryContent(t *testing.T) {
	layer := registrytest.Layer[string]
	artifact := func(artifactType, id string) registrytest.Manifest {
		return registrytest.NewManifest(registrytest.NewBlob(artifactType, "{}"), layer(id))
	}
	old, image := registrytest.Image("old"), registrytest.Image("new")
	buildKit, buildpacks := registrytest.BuildCache(layer("cache")), registrytest.BuildpacksCache(layer("cache"))
	chart := artifact("application/vnd.cncf.helm.config.v1+json", "chart")
	type pushes = []registrytest.Manifest
	for name, c := range map[string]struct {
		pushes pushes // to the tags b0, b1, and so on
		change func(b *budgeted)
		kept   string
	}{
		"caches":            {pushes{old, image, buildpacks, buildKit}, nil, "b1 b3"},
		"an older cache":    {pushes{buildKit, image}, nil, "b1"},
		"only caches":       {pushes{buildpacks, buildKit}, nil, "b1"},
		"chart":             {pushes{old, chart, registrytest.ArtifactHubMetadata()}, nil, "b1 b2"},
		"unknown artifacts": {pushes{old, image, artifact("a/a", "1"), artifact("a/a", "2"), artifact("a/b", "3")}, nil, "b1 b3 b4"},
		"unmatched tag":     {pushes{old, image}, func(b *budgeted) { b.Put("ci/a", old.Content, "v1") }, "b0 b1 v1"},
		"unreadable configuration": {pushes{old, image, buildpacks, buildKit}, func(b *budgeted) {
			b.Groups.LoseAll(db.BlobKey(buildpacks.Blobs[0].Digest))
		}, "b1 b2 b3"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBudgeted(t, 0)
			b.rule.Bytes = 1
			for i, m := range c.pushes {
				for _, blob := range m.Blobs {
					imagestest.PutBlob(t, b.Store, "ci/a", blob.Content)
				}
				b.Put("ci/a", m.Content, fmt.Sprint("b", i))
				b.Advance(time.Minute)
			}
			if c.change != nil {
				c.change(b)
			}
			b.Advance(3 * imagestest.Day)
			b.Retain()
			require.Equal(t, strings.Fields(c.kept), imagestest.TagsOf(t, b.Store, "ci/a"))
		})
	}
}

func TestBudgetOfUntaggedImages(t *testing.T) {
	b := newBudgeted(t, 3)
	b.rule.Untagged = 100 * imagestest.Day
	for range 4 {
		b.build("ci/a", "buildcache")
	}
	orphan := b.build("ci/a")
	require.NoError(t, imagestest.DeleteManifest(t.Context(), b, "ci/a", imagestest.PutIndex(t, b.Store, "ci/a", "v1", orphan).Digest, ""))
	require.Empty(t, b.Retain(), "the period has not passed")
	b.rule.Untagged = time.Hour
	require.Equal(t, []string{string(b.images[0].Digest)}, b.Retain())
}

func TestUseAfterMeasurementSavesImage(t *testing.T) {
	b := newBudgeted(t, 2)
	for _, repository := range []string{"ci/a", "ci/z"} {
		b.build(repository, "b0")
		b.build(repository, "b1")
	}
	require.NoError(t, gc.New(b.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) { b.pull("ci/z", b.images[2]) }))
	require.Equal(t, []string{"b1"}, imagestest.TagsOf(t, b.Store, "ci/a"))
	require.Equal(t, []string{"b0", "b1"}, imagestest.TagsOf(t, b.Store, "ci/z"))
}

func TestBudgetAfterRestoreWithoutPulls(t *testing.T) {
	b := newBudgeted(t, 4)
	for i := range 8 {
		b.build("ci/a", fmt.Sprint("b", i))
	}
	loader := b.NewLoader()
	restored := loader.Timestamp(0)
	for _, m := range b.images {
		require.NoError(t, loader.AddPull(t.Context(), "ci/a", m.Digest, restored))
	}
	require.NoError(t, loader.Flush(t.Context()))
	b.Advance(4 * imagestest.Day)
	require.Equal(t, []string{"b0", "b1", "b2", "b3"}, b.Retain())
}

// An import marks the images of one repository after another as pulled.
func TestBudgetIgnoresOrderOfPullsWithinDay(t *testing.T) {
	b := newBudgeted(t, 3)
	b.Advance(b.Now.Truncate(imagestest.Day).Add(imagestest.Day).Sub(b.Now))
	old, recent := b.build("ci/z", "b0"), b.build("ci/a", "b1")
	b.build("ci/a", "b2")
	b.build("ci/z", "b3")
	b.pull("ci/a", recent)
	b.Advance(time.Minute)
	b.pull("ci/z", old)
	b.Advance(4 * imagestest.Day)
	require.Equal(t, []string{"b0"}, b.Retain())
}

func TestBudgetKeepsNewestImageAfterClockRepair(t *testing.T) {
	groups := kvtest.NewMem(1)
	w := &wall{now: time.Now()}
	s, _ := w.begin(t, groups)
	imagestest.PutImage(t, s, "r", 1, "earlier")
	w.add(year)
	imagestest.PutImage(t, s, "r", 2, "misdated")
	w.add(time.Hour - year)
	imagestest.PutImage(t, s, "r", 3, "later")
	w.add(3 * imagestest.Day)
	rewrite(t, w, groups)

	s, _ = w.begin(t, groups)
	all := policy.Patterns{"*"}
	s.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "ci", Repositories: all, Tags: all, Bytes: 1}}})
	require.NoError(t, gc.New(s, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
	require.Equal(t, []string{"later", "misdated"}, imagestest.TagsOf(t, s, "r"))
}

func TestBudgetWithRunningClock(t *testing.T) {
	b := newBudgeted(t, 1)
	b.build("ci/a", "b0")
	b.build("ci/a", "b1")
	w := &wall{now: b.Now}
	ticking := func() time.Time {
		w.add(time.Microsecond)
		return w.Now()
	}
	b.Store = imagestest.Open(t, b.Groups, store.Options{ChunkSize: 128 << 10, Now: ticking}, db.Options{Grace: 3 * time.Hour, Now: ticking})
	b.SetRules(b.rules)
	require.Equal(t, []string{"b0"}, b.Retain())
}

func TestMisdatedImageDisplacesNoBuildFromBudget(t *testing.T) {
	b := newBudgeted(t, 2)
	b.build("ci/a", "b0")
	b.Advance(year)
	b.build("ci/a", "b1")
	b.Advance(-year)
	b.build("ci/a", "b2")
	b.build("ci/a", "b3")
	require.Equal(t, []string{"b0"}, b.Retain())
}

// A budget behaves as an LRU cache that never evicts the newest image of a repository.
func TestBudgetAgreesWithLRUCache(t *testing.T) {
	type entry struct {
		repository, tag string
		image           *db.Manifest
	}
	for seed := range uint64(3) {
		const capacity = 5
		rng, b := rand.New(rand.NewPCG(seed, 1)), newBudgeted(t, capacity)
		var cache []entry // least recently used first
		newest := make(map[string]entry)
		for step := range 20 {
			if i := rng.IntN(2 * capacity); i < len(cache) {
				e := cache[i]
				b.pull(e.repository, e.image)
				b.Advance(4 * imagestest.Day)
				cache = append(slices.Delete(cache, i, i+1), e)
				continue
			}
			e := entry{repository: fmt.Sprint("ci/", rng.IntN(3)), tag: fmt.Sprint("b", step)}
			e.image = b.build(e.repository, e.tag)
			newest[e.repository] = e
			cache = append(cache, e)
			var evicted []string
			if len(cache) > capacity {
				i := slices.IndexFunc(cache, func(e entry) bool { return newest[e.repository] != e })
				evicted = append(evicted, cache[i].tag)
				cache = slices.Delete(cache, i, i+1)
			}
			require.Equal(t, evicted, b.Retain(), "seed %d, step %d", seed, step)
		}
	}
}
