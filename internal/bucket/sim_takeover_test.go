package bucket_test

import (
	"errors"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
)

// takeOverFromEvicting lets a copy claim the bucket and delete an image, while the original still
// serves that image's layer from the bucket.
func (c scenario) takeOverFromEvicting() {
	layer, _ := c.evictLayer()
	staging := c.requireRecovery(c.newRecovery(0))
	p := staging.processes[0]
	// The original's first attempt to protect its layer fails.
	_, err := c.process(c.checker.String(), failing("PUT snapshots/")).Round(c.begin("round", c.p), true)
	require.NoError(c.t, err)
	c.work(c.r, c.p)

	c.deleteAll(staging)
	c.days(staging, p)
	c.days(staging, p)
	c.check(c.hasObject(layer), "a copy deletes the evicted layer of a running registry without a drop")
	c.pull(c.r, layer)
}

// dropAfterTakeover drops the snapshot that protects the evicted layers of a running registry.
func (c scenario) dropAfterTakeover() {
	c.evictLayer()
	original := c.history().Newest().Branch
	successor := c.requireRecovery(c.newRecovery(0))
	p := successor.processes[0]
	c.work(c.r, c.p)
	status := c.work(successor, p)
	require.Equal(c.t, []string{original}, status.SupersededBranches)

	_, err := p.backup.Drop(c.begin("drop", p), bucket.Drop{Branch: original, AfterFork: true})
	require.NoError(c.t, err)
	c.work(c.r, c.p)
	c.check(len(c.history().Abandoned(status.Branch)) == 0, "a superseded registry undoes a drop")
}

// purgeAfterLateClaim restores a superseded branch whose sequence numbers have overtaken those of
// the open branch.
func (c scenario) purgeAfterLateClaim() {
	secret := c.images[4]
	c.push(c.r, "app", secret, "leak")
	c.requireSync()
	disk, _ := c.restoreInto(restore.Options{Claim: true})
	c.hours(c.r, c.p, 3)
	overtaking := c.history().Newest()
	c.stop(c.r)

	c.r = c.start(disk)
	c.p = c.r.processes[0]
	c.purgeImage(secret)
	c.work(c.r, c.p)
	require.Less(c.t, c.history().Newest().Sequence, overtaking.Sequence)
	c.check(!c.has(c.drill(overtaking.String()), secret.Digest), "a purged image returns from another branch")
}

// recoverOnFullDisk replaces an unfinished restore that takes up the room for the recovery.
func (c scenario) recoverOnFullDisk() {
	c.syncImage()
	rec := c.newRecovery(0)
	rec.before = once("PUT snapshots/", func() error { return errInjected })
	_, err := rec.attempt()
	require.ErrorIs(c.t, err, errInjected)

	rec.room = func() int64 {
		if len(rec.loader.Values()) > 1 {
			return 0
		}
		return 1 << 30
	}
	_, err = rec.attempt()
	c.check(!errors.Is(err, restore.ErrNoRoom), "a recovery has no room because of the load that it would erase")
	require.NoError(c.t, err)
}
