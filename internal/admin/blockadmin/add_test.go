package blockadmin_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// fixture acts for an administrator who may not pull the repository "hidden".
type fixture struct {
	*imagestest.Registry
}

func newFixture(t *testing.T) fixture {
	return fixture{imagestest.NewRegistry(t, imagestest.NewMemStore(1))}
}

// operator opens the storage again, as a command does.
func (f fixture) operator() blockadmin.Operator {
	store := f.Another(f.Groups)
	index := search.New(store, search.Options{})
	f.T.Cleanup(index.Close)
	return blockadmin.Operator{Images: imageadmin.Operator{Store: store, Visible: func(name string) bool { return name != "hidden" }}, Search: index}
}

// build pushes an image with a layer for each step, and with builder in its history.
func (f fixture) build(repository, builder string, steps ...string) *images.Manifest {
	return imagestest.Put(f.T, f.Store, repository, f.upload(repository, builder, steps...), "1")
}

// upload is like build, but returns the manifest instead of pushing it.
func (f fixture) upload(repository, builder string, steps ...string) []byte {
	var diffIDs, history []string
	var layers []v1.Descriptor
	for _, step := range steps {
		layers = append(layers, imagestest.PutBlob(f.T, f.Store, repository, []byte(step)))
		diffIDs = append(diffIDs, fmt.Sprintf("%q", digest.FromString(step)))
		history = append(history, fmt.Sprintf(`{"created_by": "%s %s"}`, builder, step))
	}
	config := fmt.Appendf(nil, `{"os": "linux", "architecture": "amd64", "rootfs": {"diff_ids": [%s]}, "history": [%s]}`, strings.Join(diffIDs, ","), strings.Join(history, ","))
	return imagestest.Image(f.T, imagestest.PutBlob(f.T, f.Store, repository, config), nil, layers...)
}

func (f fixture) add(m *images.Manifest, yes bool) (*blockadmin.Plan, error) {
	return f.operator().Add(f.T.Context(), blockadmin.Request{Image: string(m.Digest), Reason: "a worm", BuiltOn: true, Yes: yes})
}

func (f fixture) isBlocked(m *images.Manifest) bool {
	require.NoError(f.T, f.ReadDenylist(f.T.Context()))
	return refuses(f.T, f.Store, "app", m)
}

func refuses(t testing.TB, s *images.Store, repository string, m *images.Manifest) bool {
	e, err := s.Judge(s.Denylist(t.Context())).OfManifest(t.Context(), denylist.Place{Repository: repository}, m)
	require.NoError(t, err)
	return e != nil
}

func TestConcernsNeedConsent(t *testing.T) {
	f := newFixture(t)
	base, hidden, rewritten := f.build("base", "a", "os"), f.build("hidden", "a", "os", "app"), f.build("rewritten", "b", "os", "app")
	mixed := imagestest.PutIndex(t, f.Store, "base", "all", base, imagestest.PutImage(t, f.Store, "base", 1))
	_, err := f.add(base, false)
	require.Regexp(t, "share a blocked platform.* base:all@.*same layers.* rewritten:1@", err)
	require.False(t, f.isBlocked(base))

	plan, err := f.add(base, true)
	require.NoError(t, err)
	require.Equal(t, 1, plan.Hidden)
	require.NotContains(t, fmt.Sprint(plan.Images, plan.Concerns, plan.Warnings), "hidden")
	for m, want := range map[*images.Manifest]bool{base: true, hidden: true, rewritten: false, mixed: false} {
		require.Equal(t, want, f.isBlocked(m), m.Digest)
	}
}

func TestLiftingNamesWhatStaysBlocked(t *testing.T) {
	f := newFixture(t)
	base, app := f.build("base", "a", "os"), f.build("app", "a", "os", "app")
	for _, m := range []*images.Manifest{base, app} {
		_, err := f.add(m, false)
		require.NoError(t, err)
	}
	for _, name := range []string{"app:1", "base:1"} {
		lifted, err := f.operator().Remove(t.Context(), name, false)
		require.NoError(t, err)
		require.Contains(t, lifted.Notices[0], "block rm "+string(base.Digest)+" --built-on")
		require.True(t, f.isBlocked(app))
	}
	require.False(t, f.isBlocked(base))
	_, err := f.operator().Remove(t.Context(), "base:1", true)
	require.NoError(t, err)
	require.False(t, f.isBlocked(app))
}

func TestFullListStillTakesTheFingerprints(t *testing.T) {
	longtest.Skip(t)
	f := newFixture(t)
	base, app := f.build("base", "a", "os"), f.build("app", "a", "os", "app")
	f.build("damaged", "a", "other")
	f.Groups.FlipLastBit(db.ManifestsList("damaged"))
	filler := denylist.Entry{Image: "docker.io/library/filler"}
	for i := range 9996 {
		filler.Parts = append(filler.Parts, digest.FromString(fmt.Sprint(i)))
	}
	require.NoError(t, f.Block(t.Context(), filler))

	preview, err := f.operator().Plan(t.Context(), string(base.Digest), true)
	require.NoError(t, err)
	plan, err := f.add(base, false)
	require.NoError(t, err)
	require.Equal(t, plan.Problems, preview.Problems)
	require.Len(t, preview.Images, 2)
	require.Contains(t, strings.Join(plan.Warnings, " "), "no room for the digests")
	require.Regexp(t, "can be searched.*: damaged", strings.Join(plan.Problems, " "))
	require.True(t, f.isBlocked(base))
	require.True(t, f.isBlocked(app))
}

func TestBlockSaysWhatItCouldNotSearch(t *testing.T) {
	f := newFixture(t)
	padded := f.build("padded", "a", slices.Repeat([]string{"layer"}, 1001)...)
	plan, err := f.add(padded, true)
	require.NoError(t, err)
	require.Contains(t, strings.Join(plan.Problems, " "), "is too large")

	plan, err = f.add(&images.Manifest{Digest: digest.FromString("absent")}, true)
	require.NoError(t, err)
	require.Contains(t, strings.Join(plan.Problems, " "), "the image is not stored")

	f = newFixture(t)
	base := f.build("base", "a", "os")
	f.build("app", "a", "os", "app")
	f.Groups.FlipLastBit(db.CatalogList)
	plan, err = f.add(base, true)
	require.NoError(t, err)
	require.Contains(t, strings.Join(plan.Problems, " "), "the list of repositories is damaged")
}

func TestUnreadableConfigurationNeedsConsentForOtherLayers(t *testing.T) {
	f := newFixture(t)
	cache := func(repository, layer string) *images.Manifest {
		content := imagestest.Image(t, imagestest.Describe([]byte("{}\n"), v1.MediaTypeImageConfig), nil, imagestest.Describe([]byte(layer), v1.MediaTypeImageLayer))
		m, err := f.PutManifest(t.Context(), repository, images.PutManifest{Content: content, Tags: []string{"1"}, Origin: "docker.io", Way: permit.Cache})
		require.NoError(t, err)
		return m
	}
	bad, other := cache("docker.io/shop/policy", "bad"), cache("docker.io/billing/policy", "other")
	_, err := f.add(bad, false)
	require.Regexp(t, "although they have other layers.*billing/policy:1@", err)
	_, err = f.add(bad, true)
	require.NoError(t, err)
	require.True(t, f.isBlocked(other))
}

func TestOnlyRelatedImagesWithoutAConfigurationAreNamed(t *testing.T) {
	f := newFixture(t)
	base := f.build("base", "a", "os")
	for repository, first := range map[string]string{"docker.io/related": "os", "docker.io/other": "another os"} {
		describe := func(layer string) v1.Descriptor { return imagestest.Describe([]byte(layer), v1.MediaTypeImageLayer) }
		content := imagestest.Image(t, imagestest.Describe([]byte(repository), v1.MediaTypeImageConfig), nil, describe(first), describe("app"))
		_, err := f.PutManifest(t.Context(), repository, images.PutManifest{Content: content, Origin: "docker.io"})
		require.NoError(t, err)
	}
	plan, err := f.add(base, false)
	require.NoError(t, err)
	require.Regexp(t, `may be built on it.*: docker.io/related@\S+$`, strings.Join(plan.Warnings, " "))
}

func TestFingerprintsOutliveTheImage(t *testing.T) {
	f := newFixture(t)
	base := f.build("base", "a", "os")
	_, err := f.add(base, false)
	require.NoError(t, err)
	_, err = gc.New(f.Store, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "base", Digest: base.Digest, By: images.ByPurge})
	require.NoError(t, err)
	_, err = f.add(base, false) // A repetition keeps the parts.
	require.NoError(t, err)
	require.NoError(t, f.ReadDenylist(t.Context()))

	_, err = f.PutManifest(t.Context(), "app", images.PutManifest{Content: f.upload("app", "a", "os", "app")})
	require.ErrorContains(t, err, "because of its base: a worm")
	f.build("app", "a", "clean", "app")
}
