//go:build e2e

package e2e

import (
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// roomyDisk is the size in bytes of a disk on which only bucket.local causes evictions.
const roomyDisk = 256 << 20

// The least recently pulled layers leave first. During an outage, they get 503 unless they are
// cached, and the remaining layers are served.
func TestEvictionOrderAndOutage(t *testing.T) {
	t.Parallel()
	b := newBucketServer(t, startGarage(t), roomyDisk, smallLocal)
	b.startAll()
	first := b.pushImages("shop/first", residentLayers)
	b.run("bucket", "sync")
	b.server().stop() // A process records the use of a blob only once a minute.
	b.startAll()
	requireImages(t, b.server(), first[2], first[0])
	resident := append(b.pushImages("shop/second", 2), first[0], first[2])
	b.awaitEvicted(2)
	for _, i := range resident {
		require.False(t, b.readsFromBucket(i), "%s:%s", i.repository, i.tag)
	}
	uncached, cached := first[1], first[3]
	require.True(t, b.readsFromBucket(uncached))
	require.True(t, b.readsFromBucket(cached))

	b.s3.link.set(linkState{cut: true})
	requireImages(t, b.server(), append(resident, cached)...)
	response := b.server().api(t).Expect(http.StatusServiceUnavailable, http.MethodGet, "/v2/shop/first/blobs/"+uncached.layer().digest, nil)
	require.Contains(t, response.Text(), "only in the bucket")
	require.NotEmpty(t, response.Header.Get("Retry-After"))
	require.Equal(t, http.StatusServiceUnavailable, uncached.pullLayer(t, b.server().addr, "bytes=0-"))

	// After a start, only a push that relies on an evicted layer needs the bucket.
	b.kill(0, b.machines...)
	requireImages(t, b.server(), resident...)
	require.NoError(t, newTaggedImage("shop/third", "1.0", 1000).push(b.server().addr))
	derived := uncached.derive()
	require.ErrorContains(t, derived.pushMissing(b.server().addr), "503")

	b.s3.link.set(linkState{})
	derived.awaitPush(t, b.server().addr)
	requireImages(t, b.server(), slices.Concat(first, resident, []taggedImage{derived})...)
}

// Each client pulls a layer that is only in the bucket. The layer is too large for the cache.
func TestEvictionWithRealClients(t *testing.T) {
	t.Parallel()
	b := newBucketServer(t, startMinIO(t), roomyDisk, smallLocal)
	b.startAll()
	docker, image := startDocker(t), b.server().addr+"/hello:1"
	helloImage(t, docker, image, multipartSize)
	id := must(t, docker, "docker", "image", "inspect", "-f", "{{.Id}}", image)
	must(t, docker, "docker", "push", image)
	must(t, docker, "docker", "rmi", image)
	b.awaitEvicted(1)

	must(t, docker, "docker", "pull", image)
	require.Equal(t, id, must(t, docker, "docker", "image", "inspect", "-f", "{{.Id}}", image))
	require.Contains(t, must(t, docker, "docker", "run", "--rm", "--network=none", image), helloText)
	must(t, nil, "ctr", append(startContainerd(t), "images", "pull", "--plain-http", "--snapshotter", "native", image)...)
	must(t, nil, "skopeo", "copy", "--src-tls-verify=false", "docker://"+image, "oci:"+filepath.Join(t.TempDir(), "layout"))

	// A push to another repository mounts the evicted layer.
	other := strings.Replace(image, "hello", "other", 1)
	must(t, docker, "docker", "tag", image, other)
	require.Contains(t, must(t, docker, "docker", "push", other), "Mounted from hello")
	must(t, nil, "skopeo", "copy", "--src-tls-verify=false", "docker://"+other, "oci:"+filepath.Join(t.TempDir(), "layout"))
}

// With bucket.local, a restore copies no layers, and its result serves all images.
func TestEvictionAndRestore(t *testing.T) {
	t.Parallel()
	s := startGarage(t)
	original := newBucketServer(t, s, roomyDisk, smallLocal)
	original.startAll()
	images := slices.Concat(original.pushEvicted(8))
	original.run("bucket", "sync")
	original.server().kill()

	// The layers would not fit on these disks.
	const disk = 8 * layerSize
	restore := func(key s3Key, mode string) *bucketBed {
		b := newBucketServer(t, s, disk, smallLocal)
		b.env = s.env(key)
		require.Empty(t, b.requestedLayers(images, func() { b.run("restore", bucketURL, mode) }))
		b.startAll()
		requireImages(t, b.server(), images...)
		return b
	}
	small := newBucketServer(t, s, disk, "")
	out, status := small.tool(0, "restore", bucketURL, "--drill")
	require.Equal(t, 2, status, out)
	require.Contains(t, out, "set bucket.local")
	small.setBucket(bucketURL, smallLocal)
	require.Contains(t, small.run("restore", bucketURL, "--drill"), "only in the bucket")

	drill := restore(s.reader, "--drill")
	require.ErrorContains(t, newTaggedImage("shop/app", "1.0", 1000).push(drill.server().addr), "--drill")
	drill.server().stop()

	claimed := restore(s.writer, "--claim")
	derived := images[0].derive()
	derived.awaitPush(t, claimed.server().addr)
	require.True(t, claimed.readsFromBucket(derived), "the push has reused the evicted layer")
	require.Contains(t, claimed.run("bucket", "sync"), "in sync")
	claimed.server().stop()

	// Without bucket.local, a drill verifies every layer.
	s.corrupt(t, images[1].layer())
	full := newBucketServer(t, s, roomyDisk, "")
	out, status = full.tool(0, "restore", bucketURL, "--drill")
	require.Equal(t, 1, status, out)
	require.Contains(t, out, images[1].layer().digest)
	full.startAll()
	s.link.set(linkState{cut: true})
	requireImages(t, full.server(), append(slices.Delete(images, 1, 2), derived)...)
}
