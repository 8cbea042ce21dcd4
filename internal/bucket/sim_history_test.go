package bucket_test

import (
	"errors"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
)

// isContinued reports whether a later branch continues from a snapshot, or from a later snapshot of
// the same branch.
func (s *sim) isContinued(h *layout.History, name layout.Name) bool {
	return slices.ContainsFunc(h.Entries, func(e layout.Entry) bool {
		snapshot, err := s.checker.ReadSnapshot(s.t.Context(), e.Name)
		require.NoError(s.t, err)
		return slices.ContainsFunc(snapshot.Ancestors, func(fork layout.Name) bool { return fork.Branch == name.Branch && fork.Sequence >= name.Sequence })
	})
}

// pushEvery publishes n different snapshots, and returns a time shortly after each.
func (c scenario) pushEvery(interval time.Duration, n int) (times []time.Time) {
	for range n {
		c.push(c.r, simRepositories[0], c.images[len(c.r.log)%6], simTags[0])
		c.work(c.r, c.p)
		c.advance(interval / 2)
		times = append(times, c.now)
		c.advance(interval / 2)
	}
	return times
}

// choices returns the snapshot that --at selects for each time, or the zero Name.
func (c scenario) choices(times []time.Time) []layout.Name {
	names := make([]layout.Name, len(times))
	for i, at := range times {
		source, err := restore.Open(c.t.Context(), c.checker, restore.SourceOptions{Choice: restore.Choice{At: at}, TempDir: c.dir})
		if errors.Is(err, restore.ErrChoice) {
			continue
		}
		require.NoError(c.t, err)
		names[i] = source.Snapshot
		require.NoError(c.t, source.Close())
	}
	return names
}

// replaced destroys the registry, and continues with one that is restored from the bucket.
func (c scenario) replaced(choice restore.Choice) scenario {
	c.stop(c.r)
	disk, report := c.restoreInto(restore.Options{Choice: choice, Claim: true})
	require.NotNil(c.t, report)
	c.r = c.start(disk)
	c.p = c.r.processes[0]
	return c
}

func (c scenario) restoresKeepHistory() {
	times := c.pushEvery(time.Hour, 30)
	times = append(times, c.pushEvery(time.Second, 25)...)
	for _, at := range []time.Time{{}, times[45], {}, times[20], times[50]} {
		times = append(times, c.now)
		before := c.choices(times)
		c.advance(time.Second)
		c = c.replaced(restore.Choice{At: at})
		times = append(times, c.pushEvery(time.Second, 2)...)
		if after := c.choices(times[:len(before)]); !slices.Equal(before, after) {
			c.failf("a restore at %v changes the results of --at from %v to %v", at, before, after)
		}
		if got := c.choices(times[len(times)-1:])[0]; got != c.history().Newest() {
			c.failf("after a restore, --at selects %s instead of the newest snapshot", got)
		}
	}
}

func (c scenario) restoresLeaveAbandoned() {
	times := c.pushEvery(time.Minute, 6)
	abandoned := c.history().Newest()
	c = c.replaced(restore.Choice{At: times[2]})
	fork := c.choices(times[2:3])[0]
	status := c.work(c.r, c.p)
	c.check(slices.Equal([]string{abandoned.Branch}, status.SupersededBranches), "the status omits the abandoned snapshots")

	request := bucket.Drop{Branch: abandoned.Branch, AfterFork: true, DryRun: true}
	dropped, err := c.p.backup.Drop(c.begin("drop", c.p), request)
	require.NoError(c.t, err)
	if len(dropped.Snapshots) != 3 || slices.Contains(dropped.Snapshots, fork) {
		c.failf("the snapshots after the fork %s are not %v", fork, dropped.Snapshots)
	}
	require.Equal(c.t, 4, dropped.Blobs, "three images with their configurations, and one more layer")

	c.hours(c.r, c.p, 75)
	if h := c.history(); !h.Has(abandoned) || h.Has(fork) {
		c.failf("the fork %s must expire, and %s must stay, but the bucket has %v", fork, abandoned, h.Of(fork.Branch))
	}
}

// restoresInARow starts on empty disks, and then claims more often than a snapshot has room for.
func (c scenario) restoresInARow() {
	first := c.pushEvery(time.Hour, 1)
	forgotten := c.r.clone()
	c.hours(c.r, c.p, 2)
	oldest := c.choices(first)[0]
	var requests int
	count := func(string) error { requests++; return nil }
	costs := make(map[int]bool)
	for range 10 {
		c.advance(time.Second)
		c = c.replaced(restore.Choice{})
		if status := c.work(c.r, c.p); len(status.SupersededBranches) > 0 || status.State != bucket.StateInSync {
			c.failf("after a restore, the backup is %s, and %v wait for a drop", status.State, status.SupersededBranches)
		}
		requests = 0
		_, err := layout.New(hookedClient{simClient{c.sim, nil}, "", count}).History(c.t.Context())
		require.NoError(c.t, err)
		costs[requests] = true
	}
	if len(costs) != 1 || c.choices(first)[0] != oldest {
		c.failf("restores in a row cost %v requests, and the first snapshot becomes %s", costs, c.choices(first)[0])
	}

	for range 150 {
		c.claim(c.r, false)
		c.hours(c.r, c.p, 1)
	}
	snapshot, err := c.checker.ReadSnapshot(c.t.Context(), c.history().Newest())
	require.NoError(c.t, err)
	if len(snapshot.Supersedes) > 130 || len(snapshot.Ancestors) > 30 {
		c.failf("a snapshot names %d superseded branches and %d ancestors", len(snapshot.Supersedes), len(snapshot.Ancestors))
	}
	old := c.start(forgotten)
	if status := c.work(old, old.processes[0]); status.State != bucket.StateSuperseded {
		c.failf("the first registry returns, and is %s", status.State)
	}
}

// restoreWithProblems loses a blob before the new branch has a complete snapshot.
func (c scenario) restoreWithProblems() {
	c.syncImage()
	complete := c.history().Newest()
	c = c.replaced(restore.Choice{})
	im := c.images[2]
	c.push(c.r, simRepositories[0], im, simTags[1])
	c.damage(c.r, im.needs[0])
	c.hours(c.r, c.p, 75)
	if !c.history().Has(complete) {
		c.failf("the last complete snapshot of the chain expires")
	}
}

func (c scenario) snapshotForEachMinute() {
	times := c.pushEvery(20*time.Second, 45)
	h := c.history()
	for _, at := range times {
		sameMinute := func(e layout.Entry) bool { return e.Uploaded.Truncate(time.Minute).Equal(at.Truncate(time.Minute)) }
		if !slices.ContainsFunc(h.Entries, sameMinute) {
			c.failf("no snapshot is left of the minute %v", at)
		}
	}
	if len(h.Entries) > 15+20 {
		c.failf("%d snapshots are left of 15 minutes", len(h.Entries))
	}
}

// purgeOnCopy purges an image on a copied disk, while the original keeps its layer only in the
// bucket.
func (c scenario) purgeOnCopy(runs bool) {
	layer, _ := c.evictLayer()
	clone := c.start(c.r.clone())
	c.requireSync()
	if runs {
		c.work(clone, clone.processes[0])
	}
	c.purge(clone, simRepositories[0], c.images[0])
	if !c.hasObject(layer) {
		c.failf("a copy purges the last object of the original's evicted layer")
	}
}
