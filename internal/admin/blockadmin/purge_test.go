package blockadmin_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/purge"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// A history is a generated registry, with the truth about each manifest.
type history struct {
	fixture
	random    *rand.Rand
	serial    int
	manifests map[db.Object]registrytest.Manifest
	mustGo    map[db.Object]bool
	deleted   []db.Object
	kept      int // the number of covered images that the purge must keep
}

func newHistory(t *testing.T, seed uint64) *history {
	groups := imagestest.NewMemStore([]uint32{1, 2, 3}[:1+seed/2%2*2]...)
	return &history{
		fixture: fixture{imagestest.NewRegistry(t, groups)}, random: rand.New(rand.NewPCG(seed, 0)),
		manifests: make(map[db.Object]registrytest.Manifest), mustGo: make(map[db.Object]bool),
	}
}

func (h *history) unique() string {
	h.serial++
	return fmt.Sprint(h.serial)
}

func (h *history) cleanLayer() layer { return layerOf("build", h.unique(), "app/.env", "password=") }

// image returns a new manifest. Its label does not affect its fingerprints.
func (h *history) image(user string, layers ...layer) registrytest.Manifest {
	config := v1.Image{Platform: v1.Platform{OS: "linux", Architecture: "amd64"}, Config: v1.ImageConfig{User: user, Labels: map[string]string{"build": h.unique()}}}
	var blobs []registrytest.Blob
	for _, l := range layers {
		blobs = append(blobs, registrytest.Layer(l.blob))
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, l.claimed)
	}
	return registrytest.NewManifest(registrytest.JSON(v1.MediaTypeImageConfig, config), blobs...)
}

// put pushes one manifest, and perhaps an attachment that shares its fate.
func (h *history) put(repository string, m registrytest.Manifest, mustGo bool, tags ...string) db.Object {
	for _, blob := range m.Blobs {
		imagestest.PutBlob(h.T, h.Store, repository, blob.Content)
	}
	h.Put(repository, m.Content, tags...)
	o := db.Object{Repository: repository, Digest: m.Digest}
	h.manifests[o] = m
	h.mustGo[o] = mustGo
	switch h.random.IntN(8) {
	case 0:
		h.put(repository, registrytest.Referrer(m, "application/example", registrytest.Layer(h.unique())), mustGo)
	case 1:
		h.put(repository, registrytest.Image(h.unique()), mustGo, images.AttachedTags(m.Digest)[0])
	}
	return o
}

// publish pushes an image, alone or in an index, and perhaps deletes it. If mixedGoes is false, an
// index with another platform keeps a covered image.
func (h *history) publish(repository string, m registrytest.Manifest, isCovered, mixedGoes bool) {
	var top db.Object
	tags := []string{h.unique()}[:h.random.IntN(2)]
	switch shape := h.random.IntN(6); shape {
	case 0, 1:
		isMixed := shape == 1
		mustGo := isCovered && (mixedGoes || !isMixed)
		if isCovered && !mustGo {
			h.kept++
		}
		platforms := []registrytest.Manifest{m}
		if isMixed {
			platforms = append(platforms, h.image("", h.cleanLayer()))
		}
		index := registrytest.Build(h.unique(), platforms...)
		for i, child := range index.Children { // The attestations follow their platforms.
			h.put(repository, child, mustGo && i%len(platforms) == 0)
		}
		if h.random.IntN(3) == 0 {
			h.put(repository, index, mustGo)
			index = registrytest.Index(index)
		}
		top = h.put(repository, index, mustGo, tags...)
	default:
		top = h.put(repository, m, isCovered, tags...)
	}
	if h.random.IntN(4) == 0 {
		require.NoError(h.T, imagestest.DeleteManifest(h.T.Context(), h.Store, repository, top.Digest, "alice"))
		h.deleted = append(h.deleted, top)
	}
}

func (h *history) anyRepository() string { return []string{"app", "other", "third"}[h.random.IntN(3)] }

// leakFile spreads a file, and blocks it. Some copies arrive while the block takes effect.
func (h *history) leakFile() digest.Digest {
	base := layerOf("etc/os-release", "linux")
	var leaks []layer
	leak := func() layer {
		leaks = append(leaks, layerOf("build", h.unique(), "app/.env", password))
		return leaks[len(leaks)-1]
	}
	h.put("app", h.image("", base, leak()), true, "leak")
	var plan *blockadmin.Plan
	const steps = 14
	for step := range steps {
		kind := h.random.IntN(9)
		if step == steps-4 {
			var err error
			plan, err = h.planFile("app:leak", "app/.env")
			require.NoError(h.T, err)
		}
		if plan != nil {
			kind = max(kind, 2) // The purge does not search for the file again.
		}
		earlier := leaks[h.random.IntN(len(leaks))]
		switch kind {
		case 0:
			h.publish("app", h.image("", base, leak()), true, true)
		case 1: // a configuration that hides a leak
			h.publish("app", h.image("", base, layer{leak().blob, h.cleanLayer().claimed}), true, true)
		case 2:
			h.publish(h.anyRepository(), h.image("anna", base, earlier, h.cleanLayer()), true, true)
		case 3: // a recompressed copy, whose layer another build cache lists
			h.publish(h.anyRepository(), h.image("", base, earlier.compressed()), true, true)
			h.put("cache", registrytest.BuildCache(registrytest.Layer(h.cleanLayer().blob), registrytest.Layer(earlier.compressed().blob)), true, h.unique())
		case 4: // a configuration that claims a leak for the base
			h.publish(h.anyRepository(), h.image("", layer{base.blob, earlier.claimed}), true, true)
		case 5: // an upload without a manifest
			imagestest.PutBlob(h.T, h.Store, "uploaded", earlier.blob)
		default:
			h.publish(h.anyRepository(), h.image("", base, h.cleanLayer()), false, true)
		}
	}
	_, err := h.operator().Apply(h.T.Context(), plan, "INC-18", true)
	require.NoError(h.T, err)
	return plan.Digest
}

// spreadImage spreads a malicious image, and blocks it with its descendants. It returns whether the
// purge may include those.
func (h *history) spreadImage() (block digest.Digest, builtOn bool) {
	base, worm := layerOf("etc/os-release", "linux"), layerOf("bin/worm", "1")
	bad := h.put("app", h.image("", base, worm), true, "bad")
	hasVariant := h.random.IntN(3) == 0
	builtOn = !hasVariant && h.random.IntN(4) > 0
	h.put("other", h.image("", base, worm, h.cleanLayer()), builtOn)
	if !builtOn {
		h.kept++
	}
	if hasVariant {
		h.publish(h.anyRepository(), h.image("anna", base, worm), false, false)
	}
	for range 8 {
		switch h.random.IntN(5) {
		case 0:
			h.publish(h.anyRepository(), h.image("", base, worm.compressed()), true, false)
		case 1: // a configuration that claims to be a copy
			h.publish(h.anyRepository(), h.image("", base, layer{base.blob, worm.claimed}), true, false)
		case 2:
			h.publish(h.anyRepository(), h.image("", base, worm, h.cleanLayer()), builtOn, false)
		default:
			h.publish(h.anyRepository(), h.image("", base, h.cleanLayer()), false, false)
		}
	}
	_, err := h.operator().Add(h.T.Context(), blockadmin.Request{Image: string(bad.Digest), Reason: "a worm", BuiltOn: true, Yes: true})
	require.NoError(h.T, err)
	if hasVariant {
		_, err := h.planPurge(h.Another(h.Groups), bad.Digest, true)
		require.ErrorContains(h.T, err, "may be builds on a clean variant")
	}
	return bad.Digest, builtOn
}

func (f fixture) planPurge(store *images.Store, d digest.Digest, builtOn bool) (*blockadmin.PurgePlan, error) {
	o := blockadmin.Operator{Images: imageadmin.Operator{Store: store}, Search: search.New(store, search.Options{})}
	defer o.Search.Close()
	block, err := o.FindBlock(f.T.Context(), string(d))
	require.NoError(f.T, err)
	return o.PlanPurge(f.T.Context(), block, builtOn)
}

// purge runs the command in a new process, which is killed after some operations of the removal,
// unless their number is 0.
func (f fixture) purge(d digest.Digest, builtOn bool, request purge.Blocked, operations int64) (*blockadmin.PurgePlan, purge.BlockedResult, error) {
	storage := imagestest.NewInterrupted(f.Groups)
	store := f.Another(storage)
	plan, err := f.planPurge(store, d, builtOn)
	require.NoError(f.T, err)
	if operations > 0 {
		storage.Interrupt(operations, nil)
	}
	request.Plan = plan
	done, err := purge.RunBlocked(f.T.Context(), store, request, purge.Options{})
	require.NoError(f.T, store.Records().Close())
	return plan, done, err
}

// TestModelOfPurgedBlocks compares what the purge of a block removes with the way in which each
// image was made. It kills the purge several times, on one group and on three.
func TestModelOfPurgedBlocks(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed", 1, 12, func(t *testing.T, seed uint64) {
		h := newHistory(t, seed)
		var block digest.Digest
		var builtOn bool
		if seed%2 == 0 {
			block = h.leakFile()
		} else {
			block, builtOn = h.spreadImage()
		}

		previewed := make(map[db.Object]bool)
		_, _, err := h.purge(block, builtOn, purge.Blocked{DryRun: true, Erased: func(m db.Object) { previewed[m] = true }}, 0)
		require.NoError(t, err)
		for m, mustGo := range h.mustGo {
			require.Equal(t, mustGo, previewed[m], "the preview of %v", m)
		}
		for range h.random.IntN(6) {
			_, _, _ = h.purge(block, builtOn, purge.Blocked{}, 1+h.random.Int64N(int64(30*len(previewed)*len(h.Groups.Order))))
		}
		plan, done, err := h.purge(block, builtOn, purge.Blocked{}, 0)
		// If a kill has removed a repository from the catalog in only one group, two reads can
		// disagree. The command then reports the repository as unsearched, and asks to be repeated.
		for i := 0; i < 10 && err == nil && hasUnsearched(plan) && len(h.Groups.Order) > 1; i++ {
			plan, done, err = h.purge(block, builtOn, purge.Blocked{}, 0)
		}
		require.NoError(t, err)
		require.False(t, hasUnsearched(plan), plan.Problems)
		require.Empty(t, done.Registry.Remaining)
		require.Equal(t, h.kept > 0, len(plan.Kept) > 0)
		h.requireTruth()
		require.Empty(t, h.Fsck(false))
	})
}

func hasUnsearched(plan *blockadmin.PurgePlan) bool {
	return slices.ContainsFunc(plan.Problems, func(problem string) bool { return strings.Contains(problem, "can be searched") })
}

// requireTruth checks that exactly the other manifests and their blobs are stored, and that garbage
// collection keeps them.
func (h *history) requireTruth() {
	t, ctx := h.T, h.T.Context()
	needed := make(map[string]bool)
	for o, m := range h.manifests {
		if h.mustGo[o] {
			require.ErrorIs(t, h.CheckNotPurged(ctx, o.Repository, o.Digest), images.ErrPurged, o)
			continue
		}
		for _, blob := range m.Blobs {
			needed[string(blob.Digest)] = true
		}
	}
	require.ElementsMatch(t, slices.Collect(maps.Keys(needed)), slices.Collect(h.Existing("blob:")))

	blocks, err := h.Blocks(ctx)
	require.NoError(t, err)
	for _, b := range blocks { // A kept image is still blocked.
		require.NoError(t, h.Unblock(ctx, b.Image))
	}
	for _, o := range h.deleted {
		if !h.mustGo[o] {
			_, err := h.Undelete(ctx, images.Undelete{Repository: o.Repository, Digest: o.Digest})
			require.NoError(t, err)
		}
	}
	h.Pass(imagestest.Long)
	for o := range h.manifests {
		if !h.mustGo[o] {
			m, err := h.Manifest(ctx, o.Repository, o.Digest)
			require.NoError(t, err)
			imagestest.RequireComplete(t, h.Store, o.Repository, m)
		}
	}
}

func TestPurgeKeepsSupposedCopies(t *testing.T) {
	f := newFixture(t)
	const repository = "docker.io/library/app"
	cache := func(m registrytest.Manifest) digest.Digest { // The cache has no configuration yet.
		_, err := f.PutManifest(t.Context(), repository, images.PutManifest{Content: m.Content, Origin: "docker.io"})
		require.NoError(t, err)
		return m.Digest
	}
	bad := registrytest.Image("a worm")
	supposed := registrytest.NewManifest(bad.Blobs[0], registrytest.Layer("unrelated"))
	cache(bad)
	block, kept := cache(registrytest.Index(bad)), []digest.Digest{cache(supposed), cache(registrytest.Index(supposed))}
	_, err := f.operator().Add(t.Context(), blockadmin.Request{Image: string(block), Reason: "a worm", Yes: true})
	require.NoError(t, err)
	for operations := int64(10); ; operations += 10 {
		if _, _, err := f.purge(block, false, purge.Blocked{}, operations); err == nil {
			break
		}
	}
	plan, _, err := f.purge(block, false, purge.Blocked{}, 0)
	require.NoError(t, err)
	require.Len(t, plan.Kept, 2)
	require.ElementsMatch(t, kept, []digest.Digest{plan.Kept[0].Digest, plan.Kept[1].Digest})
	require.ErrorIs(t, f.CheckNotPurged(t.Context(), repository, bad.Digest), images.ErrPurged)
}

func TestPurgeReportsALayerThatADamagedManifestKeeps(t *testing.T) {
	f := newFixture(t)
	leak := layerOf(".env", password)
	damaged := f.push("app", "1", leak)
	require.NoError(t, f.Block(t.Context(), denylist.Entry{Image: denylist.ImageName(leak.digest()), Parts: []digest.Digest{denylist.LayerPart(leak.digest())}}))
	f.Groups.FlipLastBit(db.ManifestKey("app", damaged.Digest))
	_, done, err := f.purge(leak.digest(), false, purge.Blocked{}, 0)
	require.NoError(t, err)
	require.Len(t, done.Registry.Remaining, 1)
	require.Contains(t, done.Registry.Remaining[0].Reason, damaged.Digest)
}

func TestPurgeReportsADamagedManifestThatMayBeACopy(t *testing.T) {
	f := newFixture(t)
	bad, copied := f.push("app", "1", layerOf("worm", "1")), f.push("other", "1", layerOf("worm", "1").compressed())
	require.NoError(t, f.Block(t.Context(), denylist.Entry{Image: denylist.ImageName(bad.Digest), Digest: bad.Digest}))
	f.Groups.FlipLastBit(db.ManifestKey("other", copied.Digest))
	plan, _, err := f.purge(bad.Digest, false, purge.Blocked{}, 0)
	require.NoError(t, err)
	require.Regexp(t, "can be searched.*: other", strings.Join(plan.Problems, " "))
}

// A builder uploads its layers before its manifest is refused.
func TestPurgeFindsTheRecompressedLayerOfARefusedPush(t *testing.T) {
	f := newFixture(t)
	leak, innocent := layerOf(".env", password), layerOf("app", "1").compressed()
	f.push("app", "1", leak)
	block := f.blockFile("app:1", ".env")
	f.describe("builds", leak.compressed(), innocent)
	malformed := imagestest.PutBlob(t, f.Store, "builds", leak.compressed().blob[:30])

	plan, done, err := f.purge(block, false, purge.Blocked{}, 0)
	require.NoError(t, err)
	require.Empty(t, plan.Problems)
	require.Empty(t, done.Registry.Remaining)
	for d, stays := range map[digest.Digest]bool{leak.compressed().digest(): false, innocent.digest(): true, malformed.Digest: true} {
		isStored, err := f.KnowsBlob(t.Context(), d)
		require.NoError(t, err)
		require.Equal(t, stays, isStored, d)
	}
}

// A build cache claims no diff_id, so its push is accepted.
func TestPurgeFindsARecompressedLayerInALaterBuildCache(t *testing.T) {
	f := newFixture(t)
	leak := layerOf(".env", password)
	f.push("app", "1", leak)
	block := f.blockFile("app:1", ".env")
	cache := registrytest.BuildCache(registrytest.Layer(string(leak.compressed().blob)))
	for _, blob := range cache.Blobs {
		imagestest.PutBlob(t, f.Store, "builds", blob.Content)
	}
	f.Put("builds", cache.Content, "cache")

	plan, _, err := f.purge(block, false, purge.Blocked{}, 0)
	require.NoError(t, err)
	require.Empty(t, plan.Problems)
	require.ErrorIs(t, f.CheckNotPurged(t.Context(), "builds", cache.Digest), images.ErrPurged)
	isStored, err := f.KnowsBlob(t.Context(), leak.compressed().digest())
	require.NoError(t, err)
	require.False(t, isStored)
}

func TestPurgeReportsADamagedListOfRecentBlobs(t *testing.T) {
	f := newFixture(t)
	leak := layerOf(".env", password)
	f.push("app", "1", leak)
	block := f.blockFile("app:1", ".env")
	review := f.DB().ReviewEntries(f.Records().Now(), db.Review{Kind: db.ReviewLink, Repository: "builds", Digest: leak.compressed().digest()})
	require.NoError(t, f.Records().AppendAll(t.Context(), review))
	f.Groups.FlipLastBit(review.List)
	plan, err := f.planPurge(f.Another(f.Groups), block, false)
	require.NoError(t, err)
	require.Contains(t, strings.Join(plan.Problems, " "), "a list of recent blobs is damaged")
}

// Once the image is gone, that block cannot be completed, so it must not fail every later purge.
func TestIncompleteBlockOfDescendantsMattersOnlyForABucket(t *testing.T) {
	f := newFixture(t)
	gone := digest.FromString("a purged image")
	require.NoError(t, f.Block(t.Context(), denylist.Entry{Image: denylist.ImageName(gone)}))
	require.NoError(t, f.Block(t.Context(), denylist.Entry{Image: denylist.BuiltOnName(gone), Parts: []digest.Digest{digest.FromString("a build"), denylist.Incomplete}}))
	plan, err := f.planPurge(f.Store, gone, true)
	require.NoError(t, err)
	require.Empty(t, plan.Problems)
	require.Len(t, plan.BucketProblems, 1)
	require.Nil(t, plan.Descendants)
}
