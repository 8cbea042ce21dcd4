package bucket_test

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file adds the rules about times and facts to the simulation.

func init() {
	add := func(name string, run func(scenario)) {
		races = append(races, struct {
			name string
			run  func(scenario)
		}{name, run})
	}
	add("a repeated push between rounds", scenario.repeatedPush)
	add("a repeated push by digest", scenario.repeatedPushByDigest)
	add("pulls in their own parts", scenario.pullsInOwnParts)
	add("outdated pulls", scenario.outdatedPulls)
	add("going back in time", scenario.goingBack)
	add("a snapshot of an earlier version", scenario.snapshotOfEarlierVersion)
	add("a tag that a restore has left out", scenario.tagLeftOut)
	add("purges of an earlier version", scenario.purgesOfEarlierVersion)

	plantedBugs = append(plantedBugs, []struct{ name, file, old, new string }{
		{"a repeated push leaves no trace", "../images/put_lists.go", "case p.isOriginal():", "case !BUG && p.isOriginal():"},
		{"a restore forgets when a manifest was pushed", "restore/load.go", "loaded.ManifestTimes = m.times", "if !BUG { OLD }"},
		{"pulls are never read again", "../images/contents/facts.go", "{ c.hourlyDue = true }", "{ c.hourlyDue = c.hourlyDue || !BUG }"},
		{"pulls are uploaded in every round", "../images/contents/facts.go", "k.Hourly && !c.hourlyDue", "!BUG && OLD"},
		{"outdated pulls are trusted", "restore/load_facts.go", "<= maxPullsAge", "OLD || BUG"},
		{"going back undoes blocks and revocations", "restore/facts.go", "if k.FromNewest {", "if k.FromNewest && !BUG {"},
		{"going back undoes a purge", "restore/load.go", "len(r.purged) > 0", "!BUG && OLD"},
		{"going back does not pause retention", "restore/load_facts.go", "l.source.Snapshot == l.facts.newest", "BUG || OLD"},
		{"a missing kind counts as empty", "restore/facts.go", "slices.Contains(snapshot.Kinds, k.Name)", "BUG || OLD"},
		{"an outdated purge marker removes an image", "restore/load_facts.go", "r.follows(h.Name)", "!BUG && OLD"},
		{"a tag goes back beyond a restore that left it out", "restore/fallback.go", "isTruncated &&", "(BUG || isTruncated) &&"},
		{"the purges of earlier versions are not saved", "../images/contents/facts.go", "_ = c.store.ListEarlierPurges(ctx)", "if !BUG { OLD }"},
	}...)
}

// partsWithoutFacts returns the keys of all parts, except for the facts of the newest snapshot,
// which outlive the images.
func (s *sim) partsWithoutFacts() []string {
	snapshot, err := s.checker.ReadSnapshot(s.t.Context(), s.history().Newest())
	require.NoError(s.t, err)
	return slices.DeleteFunc(slices.Clone(s.bucket.below("indexes/")), func(key string) bool {
		return slices.ContainsFunc(snapshot.Parts, func(p layout.Part) bool { return p.Key == key && p.Kind != "" })
	})
}

func (c scenario) check(ok bool, violation string) {
	if !ok {
		c.failf("%s", violation)
	}
}

func (c scenario) newestSnapshot() *layout.Snapshot {
	snapshot, err := c.checker.ReadSnapshot(c.t.Context(), c.history().Newest())
	require.NoError(c.t, err)
	return snapshot
}

// drill restores a snapshot with its tokens. The name "" selects the newest snapshot.
func (c scenario) drill(snapshot string) *images.Store {
	opened := c.openStore(c.newDisk().MemStore)
	opt := restore.Options{Choice: restore.Choice{Snapshot: snapshot}, TempDir: c.dir, Tokens: c.tokensOf(opened).Restore}
	report, err := restore.New(opened, c.checker, opt).Run(c.t.Context())
	require.NoError(c.t, err)
	c.check(report.ProblemCount == 0, "the restore reports problems")
	return opened
}

func (c scenario) tokensOf(s *images.Store) *tokens.Store {
	return tokens.New(s.DB().Records(), tokens.Options{Now: c.clock})
}

func (c scenario) lastPull(s *images.Store, im *simImage) time.Time {
	pulled, err := s.LastPull(c.t.Context(), "app", im.Digest)
	require.NoError(c.t, err)
	return pulled
}

// expired returns the tags that a rule deletes if it keeps only the newest one.
func (c scenario) expired(s *images.Store, dryRun bool) (tags []string) {
	s.SetRules(&policy.Rules{Retention: []policy.Retention{{Name: "one", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}, Newest: 1}}})
	require.NoError(c.t, gc.New(s, gc.Options{}).ApplyRetention(c.t.Context(), dryRun, func(e gc.Expired) { tags = append(tags, e.Tag) }))
	return tags
}

func (c scenario) purgeImage(im *simImage) {
	c.request(c.r, "purge", func(ctx context.Context) error {
		_, err := gc.New(c.r.clients, gc.Options{}).Purge(ctx, gc.Purge{Repository: "app", Digest: im.Digest, By: images.ByPurge})
		require.NoError(c.t, err)
		return nil
	})
}

func (c scenario) has(s *images.Store, d digest.Digest) bool {
	_, err := s.Manifest(c.t.Context(), "app", d)
	return err == nil
}

func (c scenario) isPurged(s *images.Store, d digest.Digest) bool {
	return s.CheckNotPurged(c.t.Context(), "app", d) != nil
}

func (c scenario) repeatedPush() {
	for i, tag := range []string{"stable", "latest", "stable"} {
		c.advance(time.Minute)
		c.push(c.r, "app", c.images[i%2], tag)
		c.work(c.r, c.p)
	}
	c.advance(time.Hour)
	restored := c.drill("")
	c.check(slices.Equal(c.expired(restored, true), []string{"latest"}), "retention does not keep the tag that was pushed last")
	want, err := c.r.clients.Manifest(c.t.Context(), "app", c.images[0].Digest)
	require.NoError(c.t, err)
	got, err := restored.Manifest(c.t.Context(), "app", want.Digest)
	require.NoError(c.t, err)
	c.check(got.Pushed.Equal(want.Pushed), "a restore changes when a manifest was pushed")
}

func (c scenario) repeatedPushByDigest() {
	first := c.now
	for _, tags := range [][]string{{"stable"}, nil} {
		c.push(c.r, "app", c.images[0], tags...)
		c.work(c.r, c.p)
		c.advance(time.Hour)
	}
	got, err := c.drill("").Manifest(c.t.Context(), "app", c.images[0].Digest)
	require.NoError(c.t, err)
	c.check(got.Pushed.Sub(first) >= time.Hour && got.Arrived().Sub(first) < time.Hour, "a restore confuses a manifest's first and last push")
}

func (c scenario) pullsInOwnParts() {
	used, unused := c.images[0], c.images[1]
	c.push(c.r, "app", used, "stable")
	c.push(c.r, "app", unused, "latest")
	c.work(c.r, c.p)
	before := c.newestSnapshot().Parts
	require.NoError(c.t, c.r.clients.MarkPulled(c.t.Context(), "app", used.Digest))
	c.work(c.r, c.p)
	c.check(slices.Equal(before, c.newestSnapshot().Parts), "a pull is uploaded before the hour is over")
	c.hours(c.r, c.p, 1)
	c.check(slices.Equal(before, c.newestSnapshot().Parts[:len(before)]), "a pull uploads manifests again")
	restored := c.drill("")
	c.check(c.lastPull(restored, used).Equal(c.lastPull(c.r.clients, used)), "a restore forgets a pull")
	c.check(c.lastPull(restored, unused).IsZero(), "a restore invents a pull")
}

func (c scenario) outdatedPulls() {
	im, _ := c.syncImage()
	c.advance(25 * time.Hour)
	c.check(!c.lastPull(c.drill(""), im).Before(c.now), "an image of an old snapshot does not count as just pulled")
}

func (c scenario) goingBack() {
	ctx, store, secret := c.begin("sweep", c.p), c.r.clients, c.images[4]
	p := bucket.NewProcess(bucket.New(store, c.checker, bucket.Options{Tokens: c.tokensOf(store).Save, Now: c.clock}))
	c.push(c.r, "app", c.images[0], "stable")
	c.push(c.r, "app", c.images[2], "latest")
	c.push(c.r, "app", secret, "leak")
	kept, _, err := c.tokensOf(store).Create(ctx, tokens.Token{For: policy.User{Name: "anna"}})
	require.NoError(c.t, err)
	revoked, _, err := c.tokensOf(store).Create(ctx, tokens.Token{For: policy.User{Name: "anna"}})
	require.NoError(c.t, err)
	earlier := settle(ctx, c.t, p).Snapshot

	c.advance(time.Minute)
	c.purgeImage(secret)
	_, err = c.tokensOf(store).Revoke(ctx, revoked.ID)
	require.NoError(c.t, err)
	require.NoError(c.t, store.Block(ctx, fixtureBlock))
	settle(ctx, c.t, p)

	restored := c.drill(earlier)
	c.check(!c.has(restored, secret.Digest) && c.isPurged(restored, secret.Digest), "a purged image returns")
	c.check(c.isPurged(restored, secret.needs[1]), "a purged layer can be imported")
	blocks, err := restored.Blocks(ctx)
	require.NoError(c.t, err)
	c.check(len(blocks) == 1, "a block is lifted")
	list, err := restored.DB().Records().List(ctx, "tokens:")
	require.NoError(c.t, err)
	c.check(list.Has(kept.ID) && !list.Has(revoked.ID), "the tokens are not those of the newest snapshot")
	c.check(len(c.expired(restored, true)) == 1, "a dry run does not show what retention will delete")
	c.check(len(c.expired(restored, false)) == 0, "retention does not pause")
	c.advance(25 * time.Hour)
	c.check(len(c.expired(restored, false)) == 1, "retention does not continue")
}

// snapshotOfEarlierVersion downgrades the registry, whose next snapshot then holds only images.
func (c scenario) snapshotOfEarlierVersion() {
	ctx, used, returned, purged := c.t.Context(), c.images[0], c.images[2], c.images[4]
	for _, im := range []*simImage{used, returned, purged} {
		c.push(c.r, "app", im)
	}
	require.NoError(c.t, c.r.clients.MarkPulled(ctx, "app", used.Digest))
	c.purgeImage(returned)
	c.purgeImage(purged)
	c.work(c.r, c.p)
	c.advance(time.Minute)
	c.push(c.r, "app", returned)
	c.work(c.r, c.p)

	snapshot, name := c.newestSnapshot(), c.history().Newest()
	snapshot.Kinds = nil
	snapshot.Parts = slices.DeleteFunc(snapshot.Parts, func(p layout.Part) bool { return p.Kind != "" })
	c.bucket.remove(name.Key())
	name.ID = c.newID()
	require.NoError(c.t, c.checker.WriteSnapshot(ctx, name, snapshot))

	restored := c.drill("")
	c.check(c.lastPull(restored, used).Equal(c.lastPull(c.r.clients, used)), "a downgrade loses the pulls")
	c.check(c.isPurged(restored, purged.Digest), "a downgrade loses a purge marker")
	c.check(c.has(restored, returned.Digest), "an image that was pushed again after its purge is left out")
}

// tagLeftOut sets a tag again after a restore has left it out, and then makes it fall back. The
// checks of each round require that the image that was left out does not return.
func (c scenario) tagLeftOut() {
	c.requireSync()
	c.push(c.r, "app", c.images[0], "stable")
	c.round(c.r, c.p, true)
	disk, _ := c.restoreInto(restore.Options{Claim: true})
	c.stop(c.r)
	r := c.start(disk)
	c.push(r, "team/web", c.images[0], "latest")
	c.work(r, r.processes[0])
	c.push(r, "app", c.images[2], "stable")
	c.round(r, r.processes[0], true)
}

func (c scenario) purgesOfEarlierVersion() {
	records, d := c.r.clients.DB().Records(), c.images[0].needs[1]
	ts := records.Now()
	require.NoError(c.t, records.Write(c.t.Context(), &format.Record{
		State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: db.LinkKey("app", d), Attrs: map[string][]byte{db.AttrPurged: []byte(images.ByPurge)},
	}))
	c.work(c.r, c.p)
	c.check(c.isPurged(c.drill(""), d), "the backup lacks a purge that no list names")
}
