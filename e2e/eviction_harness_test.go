//go:build e2e

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	// smallLocal is the lowest bucket.local. It leaves 12 MiB for layers, and 4 MiB for the cache.
	smallLocal = "16MiB"
	// residentLayers layers of layerSize bytes fit into smallLocal, and one more fits into its
	// cache.
	layerSize      = 3<<20 - 1000
	residentLayers = 4
)

// bucketBed is a single server or a cluster with a bucket.
type bucketBed struct {
	*testbed
	s3       *s3Server
	machines []*machine
}

// newBucketServer returns a single server on a disk of the given size in bytes, without starting
// it. A disk of its own keeps the free space of the host from causing evictions.
func newBucketServer(t *testing.T, s *s3Server, disk int, local string) *bucketBed {
	m := &machine{name: "server", listen: "127.0.0.1:" + freePort(t), data: filepath.Join(smallDisk(t, disk), "data")}
	m.args = []string{"serve", "--listen", m.listen, "--config", writeConfig(t, "embedded: "+m.data)}
	b := &bucketBed{newTestbed(t, "elliptics-registry", 0), s, []*machine{m}}
	b.registries[0], b.env = m, s.env(s.writer)
	b.setBucket(bucketURL, local)
	return b
}

// newBucketCluster is like newBucketServer for three machines.
func newBucketCluster(t *testing.T, s *s3Server, disks [3]int, local string) *bucketBed {
	w := newFormed(t, "elliptics-registry", 0)
	for i, m := range w.registries {
		require.NoError(t, os.Symlink(smallDisk(t, disks[i]), m.data))
	}
	b := &bucketBed{w, s, w.registries[:]}
	b.env = s.env(s.writer)
	b.setBucket(bucketURL, local)
	return b
}

// setBucket replaces the bucket section of each machine, and takes effect with the next start. An
// empty URL removes the section.
func (b *bucketBed) setBucket(url, local string) {
	for _, m := range b.machines {
		setBucketSection(b.t, m, url, local)
	}
}

func setBucketSection(t *testing.T, m *machine, url, local string) {
	file := m.args[len(m.args)-1]
	text, _, _ := strings.Cut(filetest.Read(t, file), "bucket:")
	if url != "" {
		text += "bucket:\n  url: " + url + "\n"
	}
	if local != "" {
		text += "  local: " + local + "\n"
	}
	filetest.Write(t, file, text)
}

func (b *bucketBed) startAll() {
	b.t.Helper()
	if b.start(b.machines...); b.names != nil {
		b.awaitComplete()
	}
}

// server returns the running process of the first machine.
func (b *bucketBed) server() *process { return b.machines[0].process }

// run runs a command on the first machine, and requires its success.
func (b *bucketBed) run(args ...string) string {
	b.t.Helper()
	out, status := b.tool(0, args...)
	require.Zero(b.t, status, out)
	return out
}

// bucketStatus is the output of "bucket status".
type bucketStatus struct {
	State, Error  string
	Evicts        bool
	EvictedBlobs  int    `json:"evicted_blobs"`
	EvictionError string `json:"eviction_error"`
	ProblemCount  int    `json:"problem_count"`
}

// awaitStatus returns the first status that meets a condition.
func (b *bucketBed) awaitStatus(goal string, met func(bucketStatus) bool) bucketStatus {
	b.t.Helper()
	for end := time.Now().Add(commandTimeout); ; time.Sleep(250 * time.Millisecond) {
		var s bucketStatus
		out, _ := b.tool(0, "bucket", "status", "--json")
		if json.NewDecoder(strings.NewReader(out)).Decode(&s) == nil && met(s) {
			return s
		}
		require.True(b.t, time.Now().Before(end), "waiting until %s: %s", goal, out)
	}
}

func (b *bucketBed) awaitEvicted(blobs int) {
	b.t.Helper()
	b.awaitStatus(fmt.Sprint(blobs, " blobs are evicted"), func(s bucketStatus) bool { return s.EvictedBlobs >= blobs })
}

// pushImages pushes n images, each with a layer of layerSize bytes.
func (b *bucketBed) pushImages(repository string, n int) (images []taggedImage) {
	b.t.Helper()
	for i := range n {
		images = append(images, newTaggedImage(repository, fmt.Sprint(i), layerSize))
		require.NoError(b.t, images[i].push(b.server().addr))
	}
	return images
}

// pushEvicted pushes n images, and then enough others to evict them from smallLocal. The registry
// must be empty.
func (b *bucketBed) pushEvicted(n int) (evicted, resident []taggedImage) {
	b.t.Helper()
	evicted, resident = b.pushImages("shop/old", n), b.pushImages("shop/new", residentLayers)
	b.awaitEvicted(n)
	return evicted, resident
}

func (i taggedImage) layer() blobSource { return i.blobs[1] }

// pushMissing is like push, but skips the blobs that the repository has, as real clients do.
func (i taggedImage) pushMissing(addr string) error {
	missing := &image{manifest: i.manifest}
	for _, b := range i.blobs {
		response, err := registrytest.New(nil, "http://"+addr).Try(http.MethodHead, "/v2/"+i.repository+"/blobs/"+b.digest, nil)
		if err != nil {
			return err
		}
		if response.StatusCode != http.StatusOK {
			missing.blobs = append(missing.blobs, b)
		}
	}
	return taggedImage{missing, i.repository, i.tag}.push(addr)
}

// awaitPush retries a push for as long as the registry answers 503.
func (i taggedImage) awaitPush(t *testing.T, addr string) {
	t.Helper()
	for end := time.Now().Add(commandTimeout); ; time.Sleep(250 * time.Millisecond) {
		err := i.pushMissing(addr)
		if err == nil {
			return
		}
		require.ErrorContains(t, err, "503 Service Unavailable")
		require.True(t, time.Now().Before(end), "%v", err)
	}
}

// brokenOff stands for the status of a response whose body ended early.
const brokenOff = -1

// pullLayer returns the status of a GET with the given Range header, which must be empty or select
// the whole layer. It fails the test if a successful response has other content than the layer.
func (i taggedImage) pullLayer(t *testing.T, addr, ranges string) (status int) {
	t.Helper()
	response, err := registrytest.New(t, "http://"+addr).Try(http.MethodGet, "/v2/"+i.repository+"/blobs/"+i.layer().digest, nil, "Range", ranges)
	if err != nil {
		return brokenOff
	}
	if response.StatusCode < http.StatusMultipleChoices {
		assert.Equal(t, i.layer().digest, digestOf(response.Content), "a download has completed with wrong content")
	}
	return response.StatusCode
}

// requestedLayers returns the tags of the images whose layers are read from the bucket during f.
func (b *bucketBed) requestedLayers(images []taggedImage, f func()) (tags []string) {
	var mu sync.Mutex
	var requested []string
	b.s3.link.tap.Store(new(func(request []byte) {
		mu.Lock()
		defer mu.Unlock()
		for _, i := range images {
			if bytes.HasPrefix(request, []byte("GET /"+bucketName+"/"+i.layer().objectPrefix())) {
				requested = append(requested, i.tag)
			}
		}
	}))
	defer b.s3.link.tap.Store(nil)
	f()
	mu.Lock()
	defer mu.Unlock()
	return slices.Clone(requested)
}

// readsFromBucket pulls an image, and reports whether its layer came from the bucket.
func (b *bucketBed) readsFromBucket(i taggedImage) bool {
	b.t.Helper()
	return len(b.requestedLayers([]taggedImage{i}, func() { requireImages(b.t, b.server(), i) })) > 0
}

// derive returns an image with the same layer and another configuration.
func (i taggedImage) derive() taggedImage {
	derived := newTaggedImage(i.repository, "derived")
	derived.image = newImage(append(derived.blobs, i.layer()), nil)
	return derived
}

// objectPrefix returns the common prefix of the keys of a blob's objects.
func (b blobSource) objectPrefix() string {
	return "production/blobs/" + strings.Replace(b.digest, ":", "/", 1) + "/"
}
