package denylist

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

var errOutage = errors.New("the storage does not answer")

// repository is a Source that counts its reads.
type repository struct {
	manifests map[digest.Digest]*db.Manifest
	builds    map[digest.Digest]*Build
	failing   digest.Digest // a configuration
	reads     int
}

func newRepository() *repository {
	return &repository{manifests: make(map[digest.Digest]*db.Manifest), builds: make(map[digest.Digest]*Build)}
}

func (r *repository) Manifest(_ context.Context, _ string, d digest.Digest) (*db.Manifest, error) {
	r.reads++
	return r.manifests[d], nil
}

func (r *repository) Fingerprints(_ context.Context, _ string, config v1.Descriptor) (*Fingerprints, error) {
	r.reads++
	if config.Digest == r.failing {
		return nil, errOutage
	}
	if b := r.builds[config.Digest]; b != nil {
		return b.Fingerprints(), nil
	}
	return nil, nil
}

func stored(m registrytest.Manifest) *db.Manifest {
	return &db.Manifest{Digest: m.Digest, MediaType: m.MediaType, Content: m.Content}
}

func (r *repository) add(m registrytest.Manifest) registrytest.Manifest {
	r.manifests[m.Digest] = stored(m)
	return m
}

func (r *repository) image(layers ...digest.Digest) registrytest.Manifest {
	config := registrytest.Config(fmt.Sprint(layers))
	r.builds[config.Digest] = &Build{DiffIDs: layers}
	return r.add(registrytest.NewManifest(config, registrytest.Layer("files")))
}

func configOf(m registrytest.Manifest) digest.Digest { return stored(m).Document().Config.Digest }

func (r *repository) refuses(t *testing.T, l *List, p Place, m registrytest.Manifest) bool {
	t.Helper()
	e, err := Judge{l, r}.OfManifest(t.Context(), p, stored(m))
	require.NoError(t, err)
	return e != nil
}

func blockOfBase(layer digest.Digest) *List {
	return New(Entry{Image: BuiltOnName("sha256:1"), Parts: []digest.Digest{(&Build{DiffIDs: []digest.Digest{layer}}).BaseFingerprint()}})
}

func TestWhereEachKindApplies(t *testing.T) {
	config := registrytest.Config("blocked")
	d, other := config.Digest, digest.FromString("other")
	platform := registrytest.Manifest{Blob: registrytest.NewBlob(v1.MediaTypeImageManifest, "blocked")}
	places := map[string]Place{"own": {Repository: "app"}, "other": {Repository: "web"}, "cached": {Repository: "docker.io/web", IsCached: true}}
	everywhere := []string{"cached", "other", "own"}
	for _, c := range []struct {
		entry                     Entry
		manifests, configs, blobs []string
	}{
		{Entry{Image: "docker.io/app@" + string(d)}, []string{"cached"}, nil, []string{"cached"}},
		{Entry{Image: ImageName(d)}, everywhere, everywhere, nil},
		{Entry{Image: BuiltOnName(d)}, nil, nil, nil},
		{Entry{Image: BuiltOnName(other), Parts: []digest.Digest{d}}, everywhere, everywhere, nil},
		{Entry{Image: FollowedName("app", d)}, []string{"own"}, nil, nil},
		{Entry{Image: PurgedName("app", d)}, []string{"own"}, nil, []string{"own"}},
	} {
		l, r := New(c.entry), newRepository()
		for name, p := range places {
			what := c.entry.Image + " in the place " + name
			require.Equal(t, slices.Contains(c.manifests, name), l.OfName(p, d) != nil, what)
			require.Equal(t, slices.Contains(c.manifests, name), r.refuses(t, l, p, registrytest.Index(platform)), what)
			require.False(t, r.refuses(t, l, p, registrytest.Index(platform, registrytest.Image("served"))), what)
			require.Equal(t, slices.Contains(c.configs, name), r.refuses(t, l, p, registrytest.NewManifest(config)), what)
			require.Equal(t, slices.Contains(c.blobs, name), l.OfBlob(p, d) != nil, what)
		}
		require.Zero(t, r.reads, "a list without fingerprints causes reads")
	}
}

func TestIndexIsRefusedOnlyWithAllItsPlatforms(t *testing.T) {
	r, l := newRepository(), blockOfBase("bad")
	amd64, arm64, clean := r.image("bad", "amd64"), r.image("bad", "arm64"), r.image("good", "amd64")
	index := r.add(registrytest.Index(amd64, arm64))
	require.False(t, r.refuses(t, l, Place{}, registrytest.EmptyIndex("empty")))
	require.False(t, r.refuses(t, l, Place{}, registrytest.Index(amd64, clean)))

	delete(r.manifests, arm64.Digest)
	require.False(t, r.refuses(t, l, Place{}, index), "a missing platform is judged by its digest")
	r.add(arm64)
	require.True(t, r.refuses(t, l, Place{}, index))
	require.True(t, r.refuses(t, l, Place{}, registrytest.Index(index)))

	r.failing = configOf(amd64)
	_, err := Judge{l, r}.OfManifest(t.Context(), Place{}, stored(index))
	require.ErrorIs(t, err, errOutage)
	require.False(t, r.refuses(t, l, Place{}, registrytest.Index(amd64, r.image("good", "arm64"))), "one served platform decides")
}

func TestNestedIndexesCauseLimitedReads(t *testing.T) {
	r, l := newRepository(), blockOfBase("bad")
	index := r.image("bad", "app")
	for range 8 {
		index.Children = nil
		index = r.add(registrytest.Index(slices.Repeat([]registrytest.Manifest{index}, 10)...))
	}
	r.refuses(t, l, Place{}, index)
	require.LessOrEqual(t, r.reads, 2*maxPlatformReads)
}

func TestOnlyACompleteVerdictIsCached(t *testing.T) {
	r, l := newRepository(), blockOfBase("bad")
	descendant, clean := r.image("bad", "app"), r.image("good", "app")
	build := r.builds[configOf(descendant)]
	delete(r.builds, configOf(descendant))
	require.False(t, r.refuses(t, l, Place{}, descendant))
	r.builds[configOf(descendant)] = build
	require.True(t, r.refuses(t, l, Place{}, descendant))

	r.reads = 0
	for range 3 {
		require.False(t, r.refuses(t, l, Place{}, clean))
		require.False(t, r.refuses(t, l, Place{}, registrytest.Index(descendant, clean)))
	}
	require.Equal(t, 1, r.reads)
}

func TestFingerprintsOfArtifacts(t *testing.T) {
	fingerprint := func(change func(*v1.Manifest)) digest.Digest {
		config := registrytest.NewBlob("application/vnd.cncf.helm.config.v1+json", `{"name": "shop"}`)
		m := registrytest.ManifestOf(config.Descriptor, registrytest.Layer("chart").Descriptor)
		change(&m)
		return ArtifactFingerprint(stored(registrytest.Manifest{Blob: registrytest.JSON(v1.MediaTypeImageManifest, m)}).Document())
	}
	chart := fingerprint(func(*v1.Manifest) {})
	require.EqualValues(t, "copy-v1:1033c31c39de908171d8e212af394701f4fd349368a12e5dde17cf87eac3fc57", chart, "entries of earlier releases must keep matching")
	require.Equal(t, chart, fingerprint(func(m *v1.Manifest) {
		m.Annotations = map[string]string{v1.AnnotationCreated: "2027-01-01T00:00:00Z"}
		m.Layers[0].Annotations = map[string]string{v1.AnnotationTitle: "shop.tgz"}
	}))
	for what, change := range map[string]func(*v1.Manifest){
		"type":          func(m *v1.Manifest) { m.ArtifactType = "application/vnd.example" },
		"configuration": func(m *v1.Manifest) { m.Config.Digest = digest.FromString("other") },
		"layer":         func(m *v1.Manifest) { m.Layers[0].Digest = digest.FromString("other") },
	} {
		require.NotContains(t, []digest.Digest{chart, ""}, fingerprint(change), what)
	}
	for what, change := range map[string]func(*v1.Manifest){
		"no layer":       func(m *v1.Manifest) { m.Layers = nil },
		"an empty layer": func(m *v1.Manifest) { m.Layers[0] = registrytest.Layer("").Descriptor },
		"{}":             func(m *v1.Manifest) { m.Layers[0] = v1.DescriptorEmptyJSON },
		"a referrer":     func(m *v1.Manifest) { m.Subject = new(registrytest.Image("app").Descriptor) },
		"a signature":    func(m *v1.Manifest) { m.Layers[0].MediaType = "application/vnd.dev.cosign.simplesigning.v1+json" },
		"an attestation": func(m *v1.Manifest) { m.Layers[0].MediaType = "application/vnd.in-toto+json" },
	} {
		require.Empty(t, fingerprint(change), what)
	}
}
