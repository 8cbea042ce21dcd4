package search

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

// diffIDs has a layer for each capital letter.
func diffIDs(steps string) (list []digest.Digest) {
	for _, c := range steps {
		if c < 'a' {
			list = append(list, digest.FromString(string(c)))
		}
	}
	return list
}

func imageOf(steps string) *v1.Image {
	image := &v1.Image{RootFS: v1.RootFS{DiffIDs: diffIDs(steps)}}
	for _, c := range steps {
		image.History = append(image.History, v1.History{CreatedBy: string(c)})
	}
	return image
}

func configOf(steps string) []byte {
	content, _ := json.Marshal(imageOf(steps))
	return content
}

// build pushes an image with a step for each letter. Each repository compresses layers differently.
func (f *fixture) build(repository, steps string, tags ...string) *db.Manifest {
	f.advance(time.Second)
	var layers []v1.Descriptor
	for _, id := range diffIDs(steps) {
		layers = append(layers, imagestest.PutBlob(f.t, f.images, repository, []byte(repository+string(id))))
	}
	config := imagestest.PutBlob(f.t, f.images, repository, configOf(steps))
	return imagestest.Put(f.t, f.images, repository, imagestest.Image(f.t, config, nil, layers...), tags...)
}

// base returns the nearest base of an image in the repository "app", or nil.
func (f *fixture) base(m *db.Manifest, steps string, visible func(string) bool) *Base {
	f.t.Helper()
	bases, isComplete := f.Bases(f.t.Context(), images.ImageRef{Repository: "app", Digest: m.Digest}, imageOf(steps), visible, time.Minute)
	require.True(f.t, isComplete)
	if len(bases) == 0 {
		return nil
	}
	return &bases[0]
}

func TestExtends(t *testing.T) {
	withoutHistory := func(steps string) *v1.Image { return &v1.Image{RootFS: imageOf(steps).RootFS} }
	afterEmpty := func(size int, steps string) *v1.Image {
		image := imageOf("w" + steps)
		image.RootFS.DiffIDs = append([]digest.Digest{digest.FromBytes(make([]byte, size))}, diffIDs(steps)...)
		return image
	}
	for name, c := range map[string]struct {
		image, base *v1.Image
		want        bool
	}{
		"a further layer":                {imageOf("AeB"), imageOf("Ae"), true},
		"a further setting":              {imageOf("Ae"), imageOf("A"), true},
		"the same image":                 {imageOf("Ae"), imageOf("Ae"), false},
		"another setting":                {imageOf("AfB"), imageOf("Ae"), false},
		"another order":                  {imageOf("BAC"), imageOf("AB"), false},
		"a base without history":         {imageOf("AB"), withoutHistory("A"), true},
		"an image without history":       {withoutHistory("AB"), imageOf("Ae"), true},
		"a setting, without history":     {imageOf("Ae"), withoutHistory("A"), false},
		"no layer":                       {imageOf("eA"), imageOf("e"), false},
		"a layer without bytes":          {afterEmpty(0, "A"), afterEmpty(0, ""), false},
		"an empty archive":               {afterEmpty(1024, "A"), afterEmpty(1024, ""), false},
		"an empty archive of GNU tar":    {afterEmpty(10240, "A"), afterEmpty(10240, ""), false},
		"a layer after an empty archive": {afterEmpty(1024, "AB"), afterEmpty(1024, "A"), true},
	} {
		image, base := lineageOf(c.image), lineageOf(c.base)
		require.Equal(t, c.want, image.extends(&base), name)
	}
}

func TestBasesWaitOnlyForChangedRepositories(t *testing.T) {
	f := newFixture(t, Options{})
	debian := f.build("debian", "A", "latest", "12")
	f.build("python", "AB", "3")
	app := f.build("app", "ABCD", "1")
	require.Equal(t, "python", f.base(app, "ABCD", everything).Repository)
	onlyDebian := func(name string) bool { return name == "debian" }
	require.Equal(t, "12", f.base(app, "ABCD", onlyDebian).Tag)

	reads := f.failReads("manifest:", nil)
	updates := f.updates
	f.base(app, "ABCD", everything)
	require.Zero(t, reads.Load())
	require.Equal(t, updates, f.updates, "an image's page starts no update")

	require.NoError(t, imagestest.DeleteManifest(t.Context(), f.images, "debian", debian.Digest, ""))
	require.Nil(t, f.base(app, "ABCD", onlyDebian))

	f.build("copy", "AB", "3")
	f.search("app")
	f.failReads(db.ManifestKey("python", f.build("python", "N", "3").Digest), errors.New("the disk failed"))
	bases, isComplete := f.Bases(t.Context(), images.ImageRef{Repository: "app", Digest: app.Digest}, imageOf("ABCD"), everything, time.Minute)
	require.False(t, isComplete)
	require.Equal(t, "copy", bases[0].Repository, "an unreadable repository hides no other copy")
}

func TestUntaggedBuildCacheIsNoBase(t *testing.T) {
	f := newFixture(t, Options{})
	moved, deleted := strings.Repeat("a", 64), strings.Repeat("b", 64)
	f.build("app", "A", moved)
	f.build("app", "X", moved)
	f.build("app/cache", "AB", deleted)
	f.build("app/cache", "X", moved)
	require.NoError(t, imagestest.DeleteTag(t.Context(), f.images, "app/cache", deleted, ""))
	require.Nil(t, f.base(f.build("app", "ABC", "1"), "ABC", everything))
}

func TestBaseIsOutdatedOnlyByOtherLayers(t *testing.T) {
	f := newFixture(t, Options{})
	older := imagestest.PutIndex(t, f.images, "debian", "12", f.build("debian", "O"))
	used := f.build("debian", "A")
	imagestest.PutIndex(t, f.images, "debian", "12", used)
	app := f.build("app", "AB", "1")
	lostTag := func() string { return f.base(app, "AB", everything).LostTag }
	require.Empty(t, lostTag())

	imagestest.PutIndex(t, f.images, "debian", "12", used, f.build("debian", "X"))
	require.Empty(t, lostTag(), "only another platform has changed")
	f.build("debian", "Ae", "12")
	require.Empty(t, lostTag(), "only a setting has changed")
	_, err := f.images.PutManifest(t.Context(), "debian", images.PutManifest{Content: older.Content, Digest: older.Digest, Tags: []string{"12"}})
	require.NoError(t, err)
	require.Equal(t, "12", lostTag(), "the tag has moved back")
	imagestest.PutIndex(t, f.images, "debian", "12", f.build("debian", "N"))
	require.Equal(t, "12", lostTag())
}

// A cache stores a manifest before its configuration, which then changes no list.
func TestLateConfigurationIsIndexed(t *testing.T) {
	f := newFixture(t, Options{})
	manifest := imagestest.Image(t, imagestest.Describe(configOf("A"), v1.MediaTypeImageConfig), nil)
	_, err := f.images.PutManifest(t.Context(), "cached", images.PutManifest{Content: manifest, Origin: "docker.io"})
	require.NoError(t, err)
	app := f.build("app", "AB", "1")
	require.Nil(t, f.base(app, "AB", everything))
	imagestest.PutBlob(t, f.images, "cached", configOf("A"))
	f.advance(2 * recheckInterval)
	require.Eventually(t, func() bool { return f.base(app, "AB", everything) != nil }, time.Minute, time.Millisecond)
}

func TestDerivedImages(t *testing.T) {
	f := newFixture(t, Options{})
	base := f.build("base", "AB", "1")
	f.build("app", "ABU")
	f.build("app", "AC", "other")
	f.build("app", "ABC", "2", "1")
	imagestest.PutIndex(t, f.images, "multi", "1", f.build("multi", "X"), f.build("multi", "ABCD"))
	deleted := f.build("tool", "ABD", "1")
	f.build("hidden", "ABC", "1")
	list := func(offset, limit int) string {
		found, err := f.Derived(t.Context(), "base", []digest.Digest{base.Digest}, func(name string) bool { return name != "hidden" }, offset, limit)
		require.NoError(t, err)
		var names []string
		for _, image := range found.Images {
			names = append(names, fmt.Sprint(image.Repository, ":", image.Tag, "+", image.OwnLayers))
		}
		return fmt.Sprintf("%s of %d in %d, %d pending", strings.Join(names, " "), found.Count, found.RepositoryCount, found.PendingRepositories)
	}
	require.Equal(t, "app:1+1 app:2+1 multi:1+2 tool:1+1 of 4 in 3, 0 pending", list(0, 10))
	require.Equal(t, "app:2+1 multi:1+2 of 4 in 3, 0 pending", list(1, 2))

	require.NoError(t, imagestest.DeleteManifest(t.Context(), f.images, "tool", deleted.Digest, ""))
	f.failReads(db.ManifestKey("tool", f.build("tool", "Z", "2").Digest), errors.New("the disk failed"))
	require.Equal(t, "app:1+1 app:2+1 multi:1+2 of 3 in 2, 1 pending", list(0, 10))
}

func TestLayerDigestFindsItsImages(t *testing.T) {
	f := newFixture(t, Options{})
	first, second := f.build("app", "AB").Digest, f.build("app", "CA").Digest
	f.build("app", "C")
	layer := digest.FromString("app" + string(diffIDs("A")[0]))
	for _, text := range []string{string(layer), layer.Encoded()[:12], "app@" + string(layer)} {
		require.ElementsMatch(t, []digest.Digest{first, second}, f.find(text), text)
		require.True(t, f.search(text).Hits[0].HasLayer)
	}
	require.Empty(t, f.find("sha256:"+layer.Encoded()[:11]))
}
