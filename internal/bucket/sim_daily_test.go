package bucket_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

func (c scenario) sweepBy(p *simProcess) { require.NoError(c.t, p.Sweep(c.begin("sweep", p))) }

// backUp pushes an image, and requires ordinary rounds to back it up.
func (c scenario) backUp(im *simImage) {
	c.push(c.r, simRepositories[0], im, simTags[0])
	c.check(c.covers(c.work(c.r, c.p), len(c.r.log)-1), "a push is not backed up")
}

// daysWithoutPause keeps one inventory while an image is deleted, swept, and pushed again.
func (c scenario) daysWithoutPause() {
	im, layer := c.syncImage()
	inventory := c.p.Inventory()
	c.deleteAll(c.r)
	c.backUp(c.images[2])
	c.days(c.r, c.p)
	c.hours(c.r, c.p, 1)
	require.False(c.t, c.hasObject(layer))
	c.interrupt("LIST blobs/", func() { c.backUp(im) }, func() { c.hours(c.r, c.p, 26) })
	c.check(c.p.Inventory() == inventory, "the daily pass interrupts the rounds")
	require.Equal(c.t, len(c.bucket.below("blobs/")), c.status(c.r).Blobs)
}

// pushAfterSweeps needs the swept blobs again after a snapshot without them.
func (c scenario) pushAfterSweeps(sweepers ...*simProcess) {
	c.addUnusedObjects(72 * time.Hour)
	for _, p := range sweepers {
		c.sweepBy(p)
	}
	c.backUp(c.images[2])
	c.backUp(c.images[0])
}

func (c scenario) pushBeforeOwnDeletion() {
	c.addUnusedObjects(72 * time.Hour)
	c.interrupt("DELETE blobs/", func() { c.backUp(c.images[0]) }, func() { c.sweepBy(c.p) })
}

// checkBeforeLateDeletion lists objects whose deletion is still under way.
func (c scenario) checkBeforeLateDeletion() {
	c.addUnusedObjects(72 * time.Hour)
	c.interrupt("DELETE blobs/", func() {
		c.backUp(c.images[2])
		require.NoError(c.t, c.p.CheckInventory(c.begin("check", c.p)))
		c.backUp(c.images[0])
	}, func() { c.sweepBy(c.p) })
}

// backdate makes the objects with a prefix old enough for a sweep.
func (c scenario) backdate(prefix string) {
	for _, key := range c.bucket.below(prefix) {
		c.bucket.put(key, simObject{c.bucket.objects[key].content, c.now.Add(-72 * time.Hour)})
	}
}

func (c scenario) sweepAfterOwnSweep() {
	c.addUnusedObjects(0)
	c.sweepBy(c.p)
	c.backdate("blobs/")
	c.sweepBy(c.r.processes[1])
	c.backUp(c.images[0])
}

// sweepBeforeSnapshot deletes the parts of a snapshot that is slow to arrive.
func (c scenario) sweepBeforeSnapshot() {
	c.requireSync()
	c.interrupt("PUT snapshots/", func() {
		c.backdate("indexes/")
		c.sweepBy(c.p)
	}, func() { c.backUp(c.images[0]) })
}

// runUnproved runs the rounds of a day without the simulation's proofs, which damage would fail.
func (c scenario) runUnproved() (status bucket.Status) {
	ctx := c.begin("round", c.p)
	c.advance(25 * time.Hour)
	require.True(c.t, c.p.CheckDue())
	require.NoError(c.t, c.p.CheckInventory(ctx))
	for range 5 {
		status = settle(ctx, c.t, c.p.Process)
	}
	return status
}

func TestDailyPassReplacesObjects(t *testing.T) {
	for _, damage := range []string{"delete blobs/", "truncate blobs/", "delete indexes/", "truncate indexes/", "delete registry.json"} {
		t.Run(damage, func(t *testing.T) {
			c := newScenario(t)
			c.syncImage()
			action, prefix, _ := strings.Cut(damage, " ")
			key := c.bucket.below(prefix)[0]
			object := c.bucket.objects[key]
			c.bucket.remove(key)
			if action == "truncate" {
				c.bucket.put(key, simObject{object.content[1:], object.modified})
			}
			status := c.runUnproved()
			require.Equal(t, action == "delete" && prefix == "blobs/", strings.Contains(status.MissingObjects, "blobs"))
			var stored [][]byte
			for _, key := range c.bucket.below(prefix) {
				stored = append(stored, c.bucket.objects[key].content)
			}
			require.Contains(t, stored, object.content)
		})
	}
}

func TestDailyPassRereadsEveryManifest(t *testing.T) {
	c := newScenario(t)
	for _, repository := range simRepositories {
		for _, im := range c.images[:6] {
			c.push(c.r, repository, im, im.Digest.Encoded())
		}
	}
	c.requireSync()
	inventory := c.p.Inventory()
	for _, repository := range simRepositories {
		for _, im := range c.images[:6] {
			c.r.Lose(t, format.RecordKey(db.ManifestKey(repository, im.Digest)))
		}
	}
	require.Zero(t, settle(c.begin("round", c.p), t, c.p.Process).ProblemCount, "an ordinary round reads no old manifest")
	require.Equal(t, 12, c.runUnproved().ProblemCount)
	require.Same(t, inventory, c.p.Inventory())
}
