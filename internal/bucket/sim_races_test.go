package bucket_test

import (
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// races are the interleavings that random steps rarely reach. The checks of the simulation judge
// them.
var races = []struct {
	name string
	run  func(scenario)
}{
	{"snapshot during a sweep", scenario.snapshotDuringSweep},
	{"sweep during a sweep", scenario.sweepDuringSweep},
	{"days without a pause", scenario.daysWithoutPause},
	{"push after the leader's sweep", func(c scenario) { c.pushAfterSweeps(c.p) }},
	{"push after a missed sweep", func(c scenario) { c.pushAfterSweeps(c.r.processes[1], c.p) }},
	{"push before the leader's sweep deletes", scenario.pushBeforeOwnDeletion},
	{"daily check before a late deletion", scenario.checkBeforeLateDeletion},
	{"another sweep after the leader's", scenario.sweepAfterOwnSweep},
	{"sweep before a snapshot", scenario.sweepBeforeSnapshot},
	{"eviction before a snapshot", scenario.evictBeforeSnapshot},
	{"eviction after a deletion", scenario.evictAfterDeletion},
	{"sync after an object has reappeared", scenario.syncAfterReappearance},
	{"eviction during a sweep", scenario.evictDuringSweep},
	{"eviction before a purge condemns", func(c scenario) { c.evictDuringPurge("PUT sweeps/") }},
	{"eviction before a purge deletes", func(c scenario) { c.evictDuringPurge("DELETE blobs/") }},
	{"restores keep the history", scenario.restoresKeepHistory},
	{"restores leave abandoned snapshots", scenario.restoresLeaveAbandoned},
	{"restores in a row", scenario.restoresInARow},
	{"restore of a registry with problems", scenario.restoreWithProblems},
	{"isolated pushes", scenario.isolatedPushes},
	{"a push that is slow to write its tag", scenario.slowPush},
	{"constant load", scenario.constantLoad},
	{"pulls wait for the stop", scenario.pullsWaitForTheStop},
	{"a stop during uploads", scenario.stopDuringUploads},
	{"a leader that pauses", func(c scenario) { c.leaderPauses(0) }},
	{"a leader with a fast clock that pauses", func(c scenario) { c.leaderPauses(5 * time.Minute) }},
	{"a snapshot for each minute", scenario.snapshotForEachMinute},
	{"purge on a copy", func(c scenario) { c.purgeOnCopy(true) }},
	{"purge on a copy that never ran", func(c scenario) { c.purgeOnCopy(false) }},
	{"push after a rollback", func(c scenario) { c.pushAfterRollback(0) }},
	{"push after a rollback and a snapshot", func(c scenario) { c.pushAfterRollback(1) }},
	{"push after a rollback and a survey", func(c scenario) { c.pushAfterRollback(2) }},
	{"recovery during pushes", scenario.recoverDuringPushes},
	{"recovery during uploads", scenario.recoverDuringUploads},
	{"recovery with a crash at each step", scenario.recoverWithCrashes},
	{"recovery after a late claim", scenario.recoverAfterLateClaim},
	{"recovery before a sweep deletes", scenario.recoverBeforeDeletion},
	{"recovery during a sweep", scenario.recoverDuringSweep},
	{"recovery with a lost blob", func(c scenario) { c.recoverDamaged("blobs/") }},
	{"recovery with a lost part", func(c scenario) { c.recoverDamaged("indexes/") }},
	{"recoveries after unfinished uploads", scenario.recoverTwice},
	{"restore after a crashed recovery", scenario.restoreAfterCrash},
	{"recovery on a disk that an earlier load has filled", scenario.recoverOnFullDisk},
	{"takeover from a registry that evicts", scenario.takeOverFromEvicting},
	{"drop after a takeover", scenario.dropAfterTakeover},
	{"purge after a late claim", scenario.purgeAfterLateClaim},
}

// syncImage pushes and syncs the first image, and returns it with its layer.
func (c scenario) syncImage() (*simImage, digest.Digest) {
	im := c.images[0]
	c.push(c.r, simRepositories[0], im, simTags[0])
	c.requireSync()
	return im, im.needs[1]
}

// interrupt runs an action, and pauses it at a request in order to run the interruption.
func (c scenario) interrupt(request string, interruption, action func()) {
	c.interruptAt, c.interruption = request, interruption
	action()
	require.Nil(c.t, c.interruption, "there was no request %q", request)
}

func (c scenario) evictBeforeSnapshot() {
	c.requireSync()
	im := c.images[0]
	c.push(c.r, simRepositories[0], im, simTags[0])
	c.interrupt("PUT snapshots/", func() {
		require.True(c.t, c.p.Upload(c.begin("upload", c.p), true))
		if require.NoError(c.t, c.evict(c.r, c.p)); c.isEvicted(c.r, im.needs[1]) {
			c.failf("a blob is evicted before a snapshot names it")
		}
	}, func() { c.work(c.r, c.p) })
	require.NoError(c.t, c.evict(c.r, c.p))
	require.True(c.t, c.isEvicted(c.r, im.needs[1]))
}

func (c scenario) evictAfterDeletion() {
	_, layer := c.syncImage()
	c.bucket.remove(c.bucket.below(layout.BlobKey(layer, ""))[0])
	c.destroyed[layer] = true
	require.NoError(c.t, c.evict(c.r, c.p))
	c.work(c.r, c.p)
	require.NoError(c.t, c.evict(c.r, c.p))
	if !c.isEvicted(c.r, layer) {
		c.failf("the backup does not replace a deleted object")
	}
}

func (c scenario) syncAfterReappearance() {
	layer, key := c.evictLayer()
	object := c.bucket.objects[key]
	c.bucket.remove(key)
	c.destroyed[layer] = true
	require.ErrorIs(c.t, c.download(layer), images.ErrBlobUnknown)
	c.bucket.put(key, object)
	c.requireSync()
	if err := c.download(layer); err != nil {
		c.failf("the backup is in sync, but a pull fails: %v", err)
	}
}

// addUnusedObjects puts the first image's blobs into the bucket and the inventory.
func (c scenario) addUnusedObjects(age time.Duration) {
	c.requireSync()
	im := c.images[0]
	for i, d := range im.needs {
		c.store(c.r, c.checker.NewBlobKey(d), simObject{im.blobs[i], c.now.Add(-age)})
	}
	c.requireSync()
}

// interruptSweep pauses a sweep of old objects of the first image at a request.
func (c scenario) interruptSweep(request string, interruption func()) {
	c.addUnusedObjects(72 * time.Hour)
	c.interrupt(request, interruption, func() { require.NoError(c.t, c.r.processes[1].Sweep(c.begin("sweep", c.p))) })
}

// snapshotDuringSweep pauses a sweep until only a new snapshot needs the objects.
func (c scenario) snapshotDuringSweep() {
	c.interruptSweep("PUT sweeps/", func() {
		c.syncImage()
		c.deleteAll(c.r)
		c.advance(3 * time.Hour)
		c.collect(c.r)
	})
}

// sweepDuringSweep delays a deletion until the blob is back, and a second sweep has finished.
func (c scenario) sweepDuringSweep() {
	c.interruptSweep("DELETE blobs/", func() {
		c.push(c.r, simRepositories[0], c.images[0], simTags[0])
		require.NoError(c.t, c.p.Sweep(c.begin("sweep", c.p)))
		c.requireSync()
	})
}

// evictDuringSweep pauses a sweep until the snapshots that name an evicted blob have expired.
func (c scenario) evictDuringSweep() {
	c.interruptSweep("PUT sweeps/", func() {
		c.syncImage()
		require.NoError(c.t, c.evict(c.r, c.p))
		c.deleteAll(c.r)
		c.hours(c.r, c.p, 50)
	})
	require.True(c.t, c.isEvicted(c.r, c.images[0].needs[1]))
}

// evictDuringPurge pushes an image again while it is being purged from the bucket.
func (c scenario) evictDuringPurge(request string) {
	im, layer := c.syncImage()
	if strings.HasPrefix(request, "DELETE") {
		request = "DELETE " + layout.BlobKey(layer, "")
	}
	c.interrupt(request, func() {
		c.push(c.r, simRepositories[0], im, simTags[0])
		require.NoError(c.t, c.evict(c.r, c.p))
	}, func() { c.purge(c.r, simRepositories[0], im) })
}

// pushAfterRollback starts an old disk whose evicted blob has been swept, and pushes an image with
// that blob during the start, and again after it.
func (c scenario) pushAfterRollback(finishedStages int) {
	im, layer := c.syncImage()
	require.NoError(c.t, c.evict(c.r, c.p))
	c.deleteAll(c.r) // If an image needed the blob, the first upload would discover the loss.
	old := c.r.clone()
	for c.hasObject(layer) {
		c.days(c.r, c.p)
	}
	c.stop(c.r)
	r := c.start(old)
	stages := []func(){func() { c.work(r, r.processes[0]) }, func() { require.NoError(c.t, c.evict(r, r.processes[0])) }}
	for _, next := range [][]func(){stages[:finishedStages], stages[finishedStages:]} {
		for _, stage := range next {
			stage()
		}
		c.upload(r, simRepositories[1], im, true, simTags[0])
	}
	require.Equal(c.t, im.Digest, r.log[len(r.log)-1][simRepositories[1]+":"+simTags[0]], "the last push has sent the layer")
}
