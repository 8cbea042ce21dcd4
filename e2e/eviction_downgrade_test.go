//go:build e2e

package e2e

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// useProgram selects the program and its bucket section for the next start. The last version
// without buckets would refuse that section.
func (b *bucketBed) useProgram(name, local string) {
	if b.program = name; name == lastWithoutBuckets {
		b.setBucket("", "")
	} else {
		b.setBucket(bucketURL, local)
	}
}

// The last version without buckets serves no wrong content for evicted layers, and its repair
// commands damage nothing. Once the layers have returned, that version serves everything.
func TestEvictionAndDowngrade(t *testing.T) {
	t.Parallel()
	b := newBucketServer(t, startGarage(t), roomyDisk, smallLocal)
	b.startAll()
	evicted, resident := b.pushEvicted(4)
	purged, evicted := evicted[0], evicted[1:]
	b.run("purge", "--yes", purged.repository+"@"+purged.digest)
	b.server().stop()

	b.useProgram(lastWithoutBuckets, "")
	repair := func(commands ...string) {
		for _, words := range append(commands, "fsck --repair --digests", "scrub", "scrub --accept-loss", "garbage-collect --now") {
			out, status := b.tool(0, strings.Fields(words)...)
			require.Equal(t, unanswered, status, out)
			require.Contains(t, out, "upgrade the program")
		}
		b.run("garbage-collect")
	}
	repair("fsck --repair --offline")
	b.startAll()
	for _, i := range evicted {
		require.GreaterOrEqual(t, i.pullLayer(t, b.server().addr, ""), http.StatusInternalServerError)
	}
	during := newTaggedImage("shop/during", "1.0", 1000)
	require.NoError(t, during.push(b.server().addr))
	repair()
	requireImages(t, b.server(), append(resident, during)...)
	b.server().stop()

	all := slices.Concat(evicted, resident, []taggedImage{during})
	b.useProgram("elliptics-registry", smallLocal)
	b.startAll()
	requireImages(t, b.server(), all...)
	require.NotContains(t, b.run("bucket", "sync"), "the disk has all layers")
	b.server().stop()

	b.useProgram("elliptics-registry", "")
	b.startAll()
	b.awaitStatus("the layers have returned", func(s bucketStatus) bool { return !s.Evicts })
	require.Contains(t, b.run("bucket", "sync"), "the disk has all layers")
	b.server().stop()

	b.useProgram(lastWithoutBuckets, "")
	b.startAll()
	b.run("fsck", "--digests")
	b.run("scrub")
	b.run("garbage-collect", "--now")
	require.NoError(t, purged.push(b.server().addr))
	requireImages(t, b.server(), append(all, purged)...)
}

// A cluster evicts nothing while one of its machines runs the last version without buckets.
func TestEvictionWaitsForUpgradeOfMachine(t *testing.T) {
	t.Parallel()
	b := newBucketCluster(t, startGarage(t), [3]int{roomyDisk, roomyDisk, roomyDisk}, smallLocal)
	last := b.machines[2]
	beginLast := func(program, url, local string) {
		b.program = program
		setBucketSection(t, last, url, local)
		b.begin(last)
		b.program = "elliptics-registry"
	}
	requireNoEviction := func(repository string, evicted int) []taggedImage {
		images := b.pushImages(repository, residentLayers+1)
		b.run("bucket", "sync")
		s := b.awaitStatus("the obstacle is reported", func(s bucketStatus) bool { return strings.Contains(s.EvictionError, "upgrade") })
		require.Equal(t, evicted, s.EvictedBlobs)
		requireImages(t, last.process, images...)
		return images
	}
	replaceLast := func(program, url, local string) {
		last.stop()
		beginLast(program, url, local)
		b.await(last)
		b.awaitComplete()
	}
	beginLast(lastWithoutBuckets, "", "")
	b.start(b.machines[:2]...)
	b.await(last)
	b.awaitComplete()
	images := requireNoEviction("shop/before", 0)

	replaceLast("elliptics-registry", bucketURL, smallLocal)
	b.awaitEvicted(1)
	requireImages(t, last.process, images...)

	// A downgrade is unsafe now, but must not make further layers unreadable for that machine.
	replaceLast(lastWithoutBuckets, "", "")
	requireNoEviction("shop/after", 1)
}
