package mirror_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// fleet is a cache whose clients keep their layers. It runs in a synctest bubble.
type fleet struct {
	*testMirror
	upstream *origin
	store    *images.Store
	opt      mirror.Options
}

// newFleet returns a cache in proxy mode if name is empty.
func newFleet(t *testing.T, name string, space int64) *fleet {
	f := &fleet{testMirror: &testMirror{t: t}}
	f.upstream, f.opt = virtualOrigin(t)
	f.store, _ = newStore(t, images.Options{})
	f.opt.Name = name
	if space > 0 {
		f.opt.Space = mirrorcache.New(f.store, mirrorcache.Options{Space: space})
	}
	f.restart()
	t.Cleanup(func() { f.Close() })
	return f
}

func (f *fleet) restart() {
	if f.Mirror != nil {
		f.Close()
	}
	m, err := mirror.New(f.store, f.opt)
	require.NoError(f.t, err)
	f.testMirror = virtualClient(f.t, m, api.New(m, api.Options{}))
}

// published is an image in the upstream registry.
type published struct {
	registrytest.Manifest
	repository, tag string
}

func (p published) config() registrytest.Blob   { return p.Blobs[0] }
func (p published) layers() []registrytest.Blob { return p.Blobs[1:] }

func (f *fleet) publish(name string, layers ...registrytest.Blob) published {
	return f.publishManifest(name, registrytest.ImageFor("amd64", layers...))
}

func (f *fleet) publishManifest(name string, manifest registrytest.Manifest) published {
	repository, tag, _ := strings.Cut(name, ":")
	for _, b := range manifest.Blobs {
		f.upstream.blob(f.t, repository, b.Content)
	}
	imagestest.Put(f.t, f.upstream.Store, repository, manifest.Content, tag)
	return published{manifest, repository, tag}
}

// fetch requests the manifest, the configuration, and the given layers, and reports whether all
// have arrived.
func (f *fleet) fetch(image published, layers []registrytest.Blob, header ...string) bool {
	ok := bytes.Equal(image.Content, f.do("GET", image.repository+"/manifests/"+image.tag, header...).body)
	for _, b := range append([]registrytest.Blob{image.config()}, layers...) {
		ok = ok && bytes.Equal(b.Content, f.do("GET", image.repository+"/blobs/"+b.Digest.String(), header...).body)
	}
	return ok
}

// node is the set of layers that a container runtime has.
type node map[digest.Digest]bool

// pull requests only the layers that the node lacks, and returns their number.
func (f *fleet) pull(n node, image published, header ...string) (requested int) {
	f.t.Helper()
	lacking := slices.DeleteFunc(slices.Clone(image.layers()), func(b registrytest.Blob) bool { return n[b.Digest] })
	require.True(f.t, f.fetch(image, lacking, header...), "cannot pull %s:%s", image.repository, image.tag)
	for _, b := range lacking {
		n[b.Digest] = true
	}
	return len(lacking)
}

// downloads waits for the background work, and returns the blobs that upstream has been asked to
// send since the last call.
func (f *fleet) downloads() (blobs []digest.Digest) {
	time.Sleep(time.Minute)
	for _, request := range f.upstream.takeRequests() {
		if _, d, isBlob := strings.Cut(request, "/blobs/"); isBlob && strings.HasPrefix(request, "GET") {
			blobs = append(blobs, digest.Digest(d))
		}
	}
	return blobs
}

func (f *fleet) has(repository string, b registrytest.Blob) bool {
	_, err := f.store.Blob(f.t.Context(), strings.TrimPrefix(f.opt.Name+"/"+repository, "/"), b.Digest)
	return err == nil
}

func randomLayer(size int, seed uint64) registrytest.Blob {
	return registrytest.Layer(imagestest.Random(size, seed))
}

// Nodes that keep their layers pull images with common bases, among update checkers and lazy pulls.
// A new node can pull each of these images while upstream is down. No blob crosses the link twice,
// and no layer does unless a node has pulled an image that lists it.
func TestWholeImagesModel(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed ", 0, 10, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			playWholeImages(t, newFleet(t, []string{"", "upstream.example"}[seed%2], 0), rand.New(rand.NewPCG(seed, 3)))
		})
	})
}

func playWholeImages(t *testing.T, f *fleet, random *rand.Rand) {
	// Few distinct layers make some images share even their top layer.
	var all []published
	for i := range 12 {
		layers := []registrytest.Blob{randomLayer(100, random.Uint64N(3)), randomLayer(100, 10+random.Uint64N(4)), randomLayer(100, 20+random.Uint64N(6))}
		all = append(all, f.publish(fmt.Sprint("app", i%3, ":", i), layers...))
	}
	nodes := []node{{}, {}, {}}
	for _, b := range all[0].layers() { // This node is older than the cache.
		nodes[0][b.Digest] = true
	}
	var whole []published
	allowed, sent := map[digest.Digest]bool{}, map[digest.Digest]bool{}
	for range 30 {
		image := all[random.IntN(len(all))]
		allowed[image.config().Digest] = true
		switch event := random.IntN(10); {
		case event < 5:
			wasHeld := !slices.ContainsFunc(image.layers(), func(b registrytest.Blob) bool { return !sent[b.Digest] })
			requested := f.pull(nodes[random.IntN(len(nodes))], image, [][]string{nil, {"Range", "bytes=0-"}}[random.IntN(2)]...)
			if requested > 0 || wasHeld {
				whole = append(whole, image)
				for _, b := range image.layers() {
					allowed[b.Digest] = true
				}
			}
		case event < 7:
			require.True(t, f.fetch(image, nil), "an update checker")
		case event < 8:
			layer := image.layers()[random.IntN(3)]
			allowed[layer.Digest] = true
			require.True(t, f.fetch(image, []registrytest.Blob{layer}, "Range", "bytes=0-999999"), "a lazy pull")
		case event < 9:
			f.restart()
		default:
			f.requireAvailableWithoutUpstream(whole)
		}
		for _, d := range f.downloads() {
			require.True(t, allowed[d], "a layer was downloaded that no node needs")
			require.False(t, sent[d], "a blob was downloaded twice")
			sent[d] = true
		}
	}
	f.requireAvailableWithoutUpstream(whole)
}

func (f *fleet) requireAvailableWithoutUpstream(list []published) {
	f.upstream.setFault(respondsWith(http.StatusServiceUnavailable))
	defer f.upstream.setFault(nil)
	for _, image := range list {
		require.True(f.t, f.fetch(image, image.layers()), "a pulled image is not whole: %s:%s", image.repository, image.tag)
	}
}

func TestUpdateCheckerDownloadsNoLayer(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "upstream.example", 0)
		var configs []digest.Digest
		for i := range uint64(500) {
			image := f.publish(fmt.Sprint("app:", i), randomLayer(10, 1000), randomLayer(10, i))
			require.True(t, f.fetch(image, nil))
			configs = append(configs, image.config().Digest)
		}
		require.Equal(t, configs, f.downloads())
	})
}

func TestOnlyAWholeLayerCompletesAnImage(t *testing.T) {
	base, top := randomLayer(100, 1), randomLayer(100, 2)
	image := registrytest.ImageFor("amd64", base, top)
	for name, c := range map[string]struct {
		manifest  registrytest.Manifest
		method    string
		header    []string
		completes bool
	}{
		"runtime":           {image, "GET", nil, true},
		"parallel download": {image, "GET", []string{"Range", "bytes=0-"}, true},
		"HEAD":              {image, "HEAD", nil, false},
		"lazy pull":         {image, "GET", []string{"Range", "bytes=0-99"}, false},
		"footer":            {image, "GET", []string{"Range", "bytes=50-"}, false},
		"scanner":           {image, "GET", []string{scans.Header, "1"}, false},
		"follower":          {image, "GET", []string{images.FollowerHeader, "1"}, false},
		"artifact":          {registrytest.NewManifest(registrytest.NewBlob("application/vnd.example", "{}"), base, top), "GET", nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, "", 0)
				require.True(t, f.fetch(f.publishManifest("app:1", c.manifest), nil))
				require.Less(t, f.do(c.method, "app/blobs/"+top.Digest.String(), c.header...).StatusCode, 300)
				require.Equal(t, c.completes, slices.Contains(f.downloads(), base.Digest))
			})
		})
	}
}

func TestManifestAloneLinksNoLayer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "upstream.example", 0)
		secret, top := randomLayer(100, 1), randomLayer(100, 2)
		f.pull(node{}, f.publish("private:1", secret))
		thief := f.publish("thief:1", secret, top)
		f.upstream.setFault(on("thief/blobs/"+secret.Digest.String(), respondsWith(http.StatusNotFound)))
		f.pull(node{secret.Digest: true}, thief)
		f.downloads()
		require.False(t, f.has("thief", secret))
	})
}

func TestFailedCompletionIsRetriedAtTheNextPull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "", 0)
		base := randomLayer(100, 1)
		image := f.publish("app:1", base, randomLayer(100, 2))
		f.upstream.setFault(on(base.Digest.String(), respondsWith(http.StatusInternalServerError)))
		f.pull(node{base.Digest: true}, image)
		require.Contains(t, f.downloads(), base.Digest)
		f.upstream.setFault(nil)
		time.Sleep(time.Hour)
		require.Empty(t, f.downloads())
		f.pull(node{base.Digest: true}, image)
		require.Equal(t, []digest.Digest{base.Digest}, f.downloads())
	})
}

func TestCompletionPausesWhilePullsAreScarce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "", 0)
		base := randomLayer(100, 1)
		image := f.publish("app:1", base, randomLayer(100, 2))
		f.upstream.setFault(left(10, 6*time.Hour))
		f.pull(node{base.Digest: true}, image)
		require.NotContains(t, f.downloads(), base.Digest)
		f.upstream.setFault(left(90, 6*time.Hour))
		f.do("HEAD", "app/manifests/1")
		require.Equal(t, []digest.Digest{base.Digest}, f.downloads())
	})
}

func TestCompletionDownloadsOneLayerAtATimeAfterTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "", 0)
		layers := []registrytest.Blob{randomLayer(100, 1), randomLayer(100, 2), randomLayer(100, 3), randomLayer(100, 4)}
		image := f.publish("app:1", layers...)
		var running atomic.Int32
		f.upstream.setFault(on("/blobs/", func(_ http.ResponseWriter, r *http.Request) bool {
			assert.EqualValues(t, 1, running.Add(1))
			defer running.Add(-1)
			return sleep.For(r.Context(), 12*time.Second) != nil
		}))
		f.pull(node{layers[0].Digest: true, layers[1].Digest: true}, image)
		require.Len(t, f.downloads(), len(image.Blobs))
	})
}

func TestCompletionSkipsAnImageThatCannotFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "upstream.example", 10_000)
		base := randomLayer(20_000, 1)
		f.pull(node{base.Digest: true}, f.publish("app:1", base, randomLayer(100, 2)))
		require.NotContains(t, f.downloads(), base.Digest)
	})
}
