package gc_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestCacheTakesNoPlaceOfAnImage(t *testing.T) {
	layer := registrytest.Layer[string]
	artifact := func(artifactType, id string) registrytest.Manifest {
		return registrytest.NewManifest(registrytest.NewBlob(artifactType, "{}"), layer(id))
	}
	old, image := registrytest.Image("old"), registrytest.Image("new")
	buildKit, buildpacks := registrytest.BuildCache(layer("cache")), registrytest.BuildpacksCache(layer("cache"))
	chart := artifact("application/vnd.cncf.helm.config.v1+json", "chart")
	type pushes = []registrytest.Manifest
	for name, c := range map[string]struct {
		pushes               pushes // to the tags b0, b1, and so on
		damaged              string // a key
		newest, newestImages string // the tags that a count of 1 keeps
	}{
		"caches":                   {pushes{old, image, buildpacks, buildKit}, "", "b1 b3", "b1 b3"},
		"several tags":             {pushes{image, old, image, buildKit}, "", "b2 b3", "b0 b2 b3"},
		"an older cache":           {pushes{buildKit, image}, "", "b1", "b1"},
		"only caches":              {pushes{buildpacks, buildKit}, "", "b1", "b1"},
		"chart":                    {pushes{old, chart, registrytest.ArtifactHubMetadata()}, "", "b1 b2", "b1 b2"},
		"unknown artifacts":        {pushes{image, artifact("a/a", "1"), artifact("a/a", "2")}, "", "b2", "b2"},
		"unreadable configuration": {pushes{old, image, buildpacks, buildKit}, db.BlobKey(buildpacks.Blobs[0].Digest), "b1 b2 b3", "b1 b2 b3"},
		"unreadable manifest":      {pushes{old, image, buildKit}, db.ManifestKey("r", buildKit.Digest), "b1 b2", "b1 b2"},
	} {
		for key, rule := range map[string]policy.Retention{"newest": {Newest: 1}, "newestimages": {NewestImages: 1}} {
			t.Run(name+"/"+key, func(t *testing.T) {
				a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
				for i, m := range c.pushes {
					putWithBlobs(a, m, fmt.Sprint("b", i))
				}
				if c.damaged != "" {
					a.Groups.FlipLastBit(c.damaged)
				}
				reopenWithRule(a, rule)
				a.Retain()
				want := map[string]string{"newest": c.newest, "newestimages": c.newestImages}[key]
				require.Equal(t, strings.Fields(want), imagestest.TagsOf(t, a.Store, "r"))
			})
		}
	}
}

func putWithBlobs(a *imagestest.Registry, m registrytest.Manifest, tag string) {
	for _, blob := range m.Blobs {
		imagestest.PutBlob(a.T, a.Store, "r", blob.Content)
	}
	a.Put("r", m.Content, tag)
	a.Advance(time.Minute)
}

// reopenWithRule empties the caches, and applies a rule to all tags of the repository r.
func reopenWithRule(a *imagestest.Registry, rule policy.Retention) {
	rule.Name = "builds"
	rule.Repositories = policy.Patterns{"r"}
	rule.Tags = policy.Patterns{"*"}
	options := *a.DB().Options()
	options.Rules = &policy.Rules{Retention: []policy.Retention{rule}}
	a.Store = imagestest.Open(a.T, a.Groups, store.Options{Now: options.Now}, options)
}

func TestNewestReadsOnlyTheImagesThatItKeeps(t *testing.T) {
	const count = 3
	for _, rule := range []policy.Retention{{Newest: count, Pushed: imagestest.Day}, {NewestImages: count, Pushed: imagestest.Day}} {
		a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
		old := imagestest.PutImage(t, a.Store, "r", 0, "old")
		a.Advance(2 * imagestest.Day)
		for i := range 10 {
			putWithBlobs(a, registrytest.ImageFor(fmt.Sprint("architecture", i)), fmt.Sprint("b", i))
		}
		reopenWithRule(a, rule)
		reads := make(map[string]int)
		a.Groups.Count = func(_, key string) {
			if kind, _, _ := strings.Cut(key, ":"); key != db.ManifestKey("r", old.Digest) {
				a.Mu.Lock()
				defer a.Mu.Unlock()
				reads[kind]++
			}
		}
		for _, want := range []int{count, 0} { // In the second pass, no tag is due.
			clear(reads)
			require.NoError(t, gc.New(a.Store, gc.Options{}).ApplyRetention(t.Context(), false, func(gc.Expired) {}))
			require.Equal(t, want, reads["manifest"])
			require.Equal(t, want, reads["blob"])
		}
	}
}
