package server_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// This file generates the registries of TestModelOfBlocks.

// recipe says how an image was built. Its methods are the truth about copies and descendants.
type recipe struct {
	architecture string
	steps        string // one letter for each layer
	entrypoint   string
}

func (r recipe) extends(base recipe) bool {
	return r.architecture == base.architecture && r.steps != base.steps && strings.HasPrefix(r.steps, base.steps)
}

func (r recipe) isVariantOf(other recipe) bool {
	return r.architecture == other.architecture && r.steps == other.steps && r.entrypoint != other.entrypoint
}

// thing is an image, an index, or an artifact in a repository.
type thing struct {
	registrytest.Manifest
	recipe    *recipe  // nil unless it is an image
	platforms []*thing // of an index

	repository, tag string
	isDeleted       bool
	isUncached      bool // a platform that only upstream has
	isRunning       bool
}

func (x *thing) name() string { return images.Name(x.repository, "", x.Digest) }

// images returns the platforms of an index, or else the thing itself.
func (x *thing) images() []*thing {
	if x.platforms != nil {
		return x.platforms
	}
	return []*thing{x}
}

// build returns an image. A label changes its configuration, as a conversion does too, and a
// compression changes only its layers' digests.
func (r recipe) build(label, compression string) *thing {
	config := v1.Image{Platform: v1.Platform{OS: "linux", Architecture: r.architecture}}
	config.Config = v1.ImageConfig{Entrypoint: []string{r.entrypoint}, Labels: map[string]string{"label": label}}
	var layers []registrytest.Blob
	for i := range len(r.steps) {
		files := r.architecture + r.steps[:i+1]
		layers = append(layers, registrytest.Layer(compression+files))
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, digest.FromString(files))
		config.History = append(config.History, v1.History{CreatedBy: "COPY " + r.steps[i:i+1]})
	}
	return &thing{Manifest: registrytest.NewManifest(registrytest.JSON(v1.MediaTypeImageConfig, config), layers...), recipe: &r}
}

func indexOfThings(platforms ...*thing) *thing {
	var children []registrytest.Manifest
	for _, p := range platforms {
		p.Platform = &v1.Platform{OS: "linux", Architecture: p.recipe.architecture}
		children = append(children, p.Manifest)
	}
	return &thing{Manifest: registrytest.Index(children...), platforms: platforms}
}

// artifactWith returns an artifact that shares its configuration with all others.
func artifactWith(configType, content string) *thing {
	return &thing{Manifest: registrytest.NewManifest(registrytest.NewBlob(configType, "{}\n"), registrytest.Layer(content))}
}

// world is a registry with pushed and cached things.
type world struct {
	t      *testing.T
	c      registrytest.Client
	random *rand.Rand
	things []*thing // including the platforms of indexes

	delayed *thing // an index with one platform, which the cache serves as "stable"
	fix     *thing // waits for that tag
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (w *world) image(architecture string) *thing {
	r := recipe{architecture, oneOf(w.random, "a", "a", "ab", "abc", "x", "xy"), oneOf(w.random, "app", "app", "app", "app", "miner")}
	return r.build(oneOf(w.random, "", "converted", "relabeled"), oneOf(w.random, "", "zstd"))
}

func (w *world) add(repository, tag string, x *thing) {
	x.tag = tag
	for _, one := range append([]*thing{x}, x.platforms...) {
		one.repository = repository
		w.things = append(w.things, one)
	}
}

func newWorld(t *testing.T, seed uint64, upstreamURL string) *world {
	r := configFile{more: fmt.Sprintf(`mirror: {registries: [{name: vendor.test, url: %q, check: 0s, delay: 3d}]}`, upstreamURL)}.start(t)
	w := &world{t: t, c: registrytest.New(t, r.url), random: rand.New(rand.NewPCG(seed, 0))}
	for i := range 8 {
		x := w.image(oneOf(w.random, "amd64", "amd64", "arm64"))
		switch w.random.IntN(8) {
		case 0:
			x = indexOfThings(x)
		case 1:
			x = indexOfThings(w.image("amd64"), w.image("arm64"))
		case 2, 3:
			x = artifactWith(oneOf(w.random, v1.MediaTypeImageConfig, "application/vnd.unknown.config.v1+json"), fmt.Sprint("policy ", i))
		}
		w.add(fmt.Sprint("pushed", i), "1", x)
		w.c.Push(x.repository, x.Manifest, x.tag)
		switch w.random.IntN(5) {
		case 0:
			x.isDeleted = true
			w.c.PostJSON(http.StatusOK, "/ui/commands/rm", fmt.Sprintf(`{"image": [%q]}`, x.name()))
			for _, p := range x.platforms {
				p.isDeleted = w.c.Status("GET", "/v2/"+p.repository+"/manifests/"+string(p.Digest)) == http.StatusNotFound
			}
		case 1:
			x.isRunning = true
			w.c.PostJSON(http.StatusOK, "/ui/running/report", fmt.Sprintf(`{"environment": "site%d", "hosts": ["registry.test"], "images": ["registry.test/%s:1"]}`, i, x.repository))
		}
	}
	w.fillCache(registrytest.New(t, upstreamURL), fmt.Sprint("seed", seed))
	return w
}

func (w *world) fillCache(upstream registrytest.Client, namespace string) {
	cache := func(repository, tag string, index *thing) {
		upstream.Push(namespace+repository, index.Manifest, tag)
		w.add("vendor.test/"+namespace+repository, "", index)
		w.c.Expect(http.StatusOK, "GET", "/v2/"+index.repository+"/manifests/"+tag, nil, "Accept", "*/*")
		w.c.Pull(index.repository, string(index.platforms[0].Digest), index.platforms[0].Manifest)
		requireSoon(w.t, func() bool { // The cache stores a blob after it has sent it.
			return !strings.Contains(w.c.Do("GET", "/ui/used/"+index.platforms[0].name(), nil, "Accept", "application/json").Text(), "cannot read the configuration")
		}, "the cache lacks a configuration")
	}
	uncached := recipe{"arm64", "a", "app"}.build("only upstream", "")
	uncached.isUncached = true
	half := indexOfThings(w.image("amd64"), uncached)
	cache("/half", "1", half)
	half.tag = "1"

	w.delayed = indexOfThings(w.image("amd64"))
	cache("/delayed", "stable", w.delayed)
	w.fix = indexOfThings(recipe{"amd64", "f", "app"}.build("", ""))
	upstream.Push(namespace+"/delayed", w.fix.Manifest, "stable")
	requireSoon(w.t, func() bool {
		require.Equal(w.t, w.delayed.Digest, w.servedAsStable())
		return strings.Contains(w.c.Do("GET", "/ui/waiting", nil, "Accept", "application/json").Text(), string(w.fix.Digest))
	}, "no image waits")
}

func (w *world) servedAsStable() digest.Digest {
	return digest.Digest(w.c.Do("GET", "/v2/"+w.delayed.repository+"/manifests/stable", nil, "Accept", "*/*").Header.Get("Docker-Content-Digest"))
}
