//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// multipartSize is the size in bytes of a layer that the backup uploads in three parts.
const multipartSize = 17 << 20

// taggedImage is an image together with its name.
type taggedImage struct {
	*image
	repository, tag string
}

// newTaggedImage returns an image with random content, whose layers have the given sizes in bytes.
func newTaggedImage(repository, tag string, layerSizes ...int64) taggedImage {
	c := chaosClient{random: rand.New(rand.NewPCG(rand.Uint64(), 0))}
	blobs := []blobSource{c.newBlob(300)}
	for _, size := range layerSizes {
		blobs = append(blobs, c.newBlob(size))
	}
	return taggedImage{newImage(blobs, nil), repository, tag}
}

func (i taggedImage) manifestURL(addr string) string {
	return "http://" + addr + "/v2/" + i.repository + "/manifests/" + i.tag
}

// push returns nil if the registry at addr has acknowledged the image.
func (i taggedImage) push(addr string) error {
	for _, b := range i.blobs {
		if _, err := pushBlob(&process{addr: addr}, i.repository, b.content()); err != nil {
			return err
		}
	}
	return registrytest.New(nil, "http://"+addr).TryPutManifest(i.repository, i.tag, registrytest.NewBlob(manifestType, i.manifest))
}

// requireImages pulls each image by its tag, and verifies all its content.
func requireImages(t *testing.T, p *process, images ...taggedImage) {
	t.Helper()
	for _, i := range images {
		manifest := p.api(t).Do(http.MethodGet, i.manifestURL(p.addr), nil, "Accept", manifestType).Content
		require.Equal(t, string(i.manifest), string(manifest), "%s:%s", i.repository, i.tag)
		for _, b := range i.blobs {
			requireBlob(t, p, i.repository, b.digest, b.size)
		}
	}
}

// pushLoad pushes small images in the background, and remembers the acknowledged ones.
type pushLoad struct {
	t    *testing.T
	stop func()

	mu     sync.Mutex
	images []taggedImage
}

// startPushLoad starts three clients, which take turns among the addresses.
func startPushLoad(t *testing.T, addresses ...string) *pushLoad {
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	l := &pushLoad{t: t, stop: func() { cancel(); clients.Wait() }}
	t.Cleanup(l.stop)
	for client := range 3 {
		clients.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				i := newTaggedImage(fmt.Sprint("load/app", n%4), fmt.Sprintf("%d-%d", client, n), rand.Int64N(128<<10))
				if i.push(addresses[(client+n)%len(addresses)]) == nil {
					l.mu.Lock()
					l.images = append(l.images, i)
					l.mu.Unlock()
				}
				// Slow down over time, so that waiting for a lease does not pile up images.
				time.Sleep(time.Duration(min(n, 50)) * 10 * time.Millisecond)
			}
		})
	}
	return l
}

// acknowledged returns the images that have been acknowledged so far.
func (l *pushLoad) acknowledged() []taggedImage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.images)
}

// awaitPushes waits until ten more images have been acknowledged.
func (l *pushLoad) awaitPushes() {
	l.t.Helper()
	want := len(l.acknowledged()) + 10
	require.Eventually(l.t, func() bool { return len(l.acknowledged()) >= want }, commandTimeout, 10*time.Millisecond, "pushes have stopped")
}

// signWithCosign signs an image with a new key. It returns a function that verifies an image with
// that key.
func signWithCosign(t *testing.T, addr string, i taggedImage) (verify func(addr string, i taggedImage) error) {
	key := filepath.Join(t.TempDir(), "release")
	require.NoError(t, runCosign(t, "generate-key-pair", "--output-key-prefix", key))
	root := signaturetest.Cases()[0].Sign(t, v1.Descriptor{}).TrustedRoot // otherwise cosign would download a trusted root
	require.NoError(t, runCosign(t, "sign", "--key", key+".key", "--yes", "--allow-http-registry", "--trusted-root", root,
		"--use-signing-config=false", "--tlog-upload=false", addr+"/"+i.repository+"@"+i.digest))
	return func(addr string, i taggedImage) error {
		return runCosign(t, "verify", "--key", key+".pub", "--allow-http-registry", "--trusted-root", root,
			"--insecure-ignore-tlog", addr+"/"+i.repository+":"+i.tag)
	}
}
