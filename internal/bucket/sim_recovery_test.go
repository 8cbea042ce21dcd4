package bucket_test

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// simRecovery is a registry that starts with --restore on a new disk.
type simRecovery struct {
	*sim
	loader *simRegistry // sends the requests; it has no processes yet
	local  int64
	// before, if not nil, runs before each request to the bucket, which fails if before does.
	before func(request string) error
	// crashAt is the number of the write to the disk at which the next attempt is killed, or 0.
	crashAt int64
	room    func() int64 // see restore.Options.Room

	askOwner   time.Duration // see restore.Options.AskOwner
	withTokens bool
}

func (s *sim) newRecovery(local int64) *simRecovery {
	disk := s.newDisk()
	disk.mayWrite = true
	return &simRecovery{sim: s, loader: &simRegistry{simDisk: disk, name: "the recovery"}, local: local}
}

// blobs returns the configurations and the layers of all images.
func (s *sim) blobs() (all []digest.Digest) {
	for _, im := range s.images {
		all = append(all, im.needs...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// loaderClient sends the downloads of blobs past the simulation's faults, because the importer runs
// them on its own goroutines.
type loaderClient struct {
	s3.Client
	direct s3.Client
}

func (c loaderClient) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
	if layout.BlobDigest(key) != "" {
		return c.direct.Get(ctx, key, offset, length)
	}
	return c.Client.Get(ctx, key, offset, length)
}

// crashingStore kills its process at a write, and loses that write and all later ones.
type crashingStore struct {
	kv.Store
	left *atomic.Int64 // the number of writes before the crash
	kill context.CancelFunc
}

func (c crashingStore) crashes() bool {
	if c.left.Add(-1) >= 0 {
		return false
	}
	c.kill()
	return true
}

func (c crashingStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if c.crashes() {
		return context.Canceled
	}
	return c.Store.Write(ctx, group, key, w)
}

// erase implements restore.Options.Erase.
func (rec *simRecovery) erase(disk crashingStore) func(context.Context, string) error {
	return func(ctx context.Context, except string) error {
		for _, key := range slices.Sorted(maps.Keys(rec.loader.Values())) {
			if disk.crashes() {
				return context.Canceled
			}
			if key != format.RecordKey(except) {
				require.NoError(rec.t, disk.Remove(ctx, 1, key))
			}
		}
		return nil
	}
}

// newRestore returns a process that restores to the disk, and the context that its crash cancels.
func (rec *simRecovery) newRestore(choice restore.Choice) (context.Context, *restore.Restore) {
	ctx, kill := context.WithCancel(context.WithValue(rec.t.Context(), operationKey{}, &operation{kind: "recovery", registry: rec.loader}))
	rec.t.Cleanup(kill)
	disk := crashingStore{rec.loader.MemStore, new(atomic.Int64), kill}
	disk.left.Store(1 << 30)
	if rec.crashAt > 0 {
		disk.left.Store(rec.crashAt - 1)
	}
	rec.crashAt = 0
	var client s3.Client = simClient{rec.sim, rec.loader}
	if rec.before != nil {
		client = hookedClient{client, client.String(), rec.before}
	}
	b := layout.New(loaderClient{client, rec.checker})
	b.Parallel, b.NewID = 1, rec.newID
	opt := restore.Options{Choice: choice, Claim: true, Erase: rec.erase(disk), Room: rec.room, TempDir: rec.dir}
	if rec.local > 0 {
		opt.CopyUpTo = simMaxResident
	}
	opened := rec.openStore(disk)
	opt.AskOwner = rec.askOwner
	if rec.withTokens {
		opt.Tokens = scenario{sim: rec.sim}.tokensOf(opened).Restore
	}
	return ctx, restore.New(opened, b, opt)
}

// attempt starts the process once. It checks that the disk can be served only after a claim.
func (rec *simRecovery) attempt() (*restore.Report, error) {
	rec.started++
	ctx, process := rec.newRestore(restore.Choice{})
	report, err := process.Recover(ctx)
	if err != nil && ctx.Err() != nil {
		err = context.Canceled
	}
	rec.started++
	rec.logf("an attempt to recover: %v", err)
	opened := rec.openStore(rec.loader.MemStore)
	refusal := bucket.CheckUnused(rec.t.Context(), opened, rec.checker)
	saved, failed := state.Load(rec.t.Context(), opened)
	require.NoError(rec.t, failed)
	hasClaimed := slices.ContainsFunc(saved.Value.Reserved, func(name layout.Name) bool { return rec.snapshots[name.String()] != nil })
	switch {
	case err == nil && refusal != nil:
		rec.failf("a recovered registry cannot be served: %v", refusal)
	case refusal == nil && !hasClaimed && len(rec.history().Entries) > 0:
		rec.failf("a registry is served although it has not claimed the backup")
	case refusal == nil && report != nil:
		return report, nil // Only the last read has failed.
	}
	return report, err
}

// isTemporary reports whether a server would try again after an error, by itself or when it is
// restarted.
func isTemporary(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, bucket.ErrOvertaken) || errors.Is(err, s3.ErrUnavailable)
}

// run repeats the attempts, and starts the registry unless the recovery needs an operator.
func (rec *simRecovery) run() (*simRegistry, error) {
	report, err := rec.attempt()
	for i := 0; isTemporary(err) && i < 30; i++ {
		report, err = rec.attempt()
	}
	if err != nil {
		return nil, err
	}
	rec.logf("%s is recovered", report.Snapshot)
	r := rec.serve()
	if r.local != rec.local {
		rec.setLocal(r, rec.local)
	}
	return r, nil
}

// serve starts a registry on the disk.
func (rec *simRecovery) serve() *simRegistry {
	disk := rec.loader.simDisk
	disk.log = []contents{rec.read(rec.openStore(disk.MemStore))}
	r := rec.start(disk)
	for _, known := range rec.snapshots {
		if known.writer == rec.loader {
			known.writer = r
		}
	}
	return r
}

// loseDisk replaces a registry with one that recovers by itself. The recovery can crash, and the
// old registry sometimes keeps running.
func (s *sim) loseDisk(old *simRegistry) {
	since := len(old.log) - 1 // Clients can change the registry during the sync.
	status, err := s.sync(old)
	open := s.history().Open()
	isOwner := err == nil && slices.Equal(open, []string{status.Branch}) && !s.isOvertaken(old, s.history(), status.Branch)
	starts := s.started
	if s.chance(50) {
		s.change(old)
		s.round(old, old.processes[0], true)
	}
	isAlone := isOwner && len(s.registries) == 1 && s.started == starts && s.depth == 0
	// Without interleaving, the checks know which registry has written last.
	interleave := s.interleave
	s.interleave = interleave && s.chance(50)
	isAlone = isAlone && !s.interleave
	defer func() { s.interleave = interleave }()

	rec := s.newRecovery(pick(s, []int64{0, simLocal}))
	if s.chance(40) {
		rec.crashAt = 1 + s.rand.Int64N(60)
	}
	r, err := rec.run()
	if r == nil {
		s.logf("the recovery gives up: %v", err)
		return
	}
	if isAlone {
		s.compareContents(old, "the recovery", r.log[0], old.log[since:], true)
	}
	if s.chance(80) || len(s.registries) > 3 {
		s.stop(old)
	}
}

// requireRecovery finishes a recovery, and checks that it has the last contents of the scenario's
// registry, and the only open branch.
func (c scenario) requireRecovery(rec *simRecovery) *simRegistry {
	r, err := rec.run()
	if err != nil {
		c.failf("the recovery fails: %v", err)
	}
	if want := c.r.log[len(c.r.log)-1]; !maps.Equal(r.log[0], want) {
		c.failf("the recovery has %v, but the registry had %v", r.log[0], want)
	}
	c.advance(writeDelay)
	if open := c.history().Open(); len(open) != 1 || c.snapshots[c.history().Of(open[0])[0].String()].writer != r {
		c.failf("the branches %v are open after the recovery", open)
	}
	return r
}

// once returns a function for simRecovery.before that runs f before the first matching request.
func once(prefix string, f func() error) func(string) error {
	done := false
	return func(request string) error {
		if done || !strings.HasPrefix(request, prefix) {
			return nil
		}
		done = true
		return f()
	}
}

// afterListing is a request that a recovery sends after it has listed the snapshots and the blobs.
const afterListing = "GET indexes/"

func (c scenario) recoverDuringPushes() {
	c.syncImage()
	rec := c.newRecovery(simLocal)
	rec.before = once(afterListing, func() error {
		c.replace(c.r, simRepositories[0], simTags[0])
		c.deleteAll(c.r)
		c.push(c.r, simRepositories[1], c.images[2], simTags[1])
		c.requireSync()
		return nil
	})
	r := c.requireRecovery(rec)
	if status := c.work(c.r, c.p); status.State != bucket.StateSuperseded {
		c.failf("the previous registry is %s after the recovery", status.State)
	}
	c.upload(r, simRepositories[0], c.images[2], true, simTags[0])
	require.Equal(c.t, c.images[2].Digest, r.log[len(r.log)-1][simRepositories[0]+":"+simTags[0]], "pushes need not wait for a survey")

	c.work(r, r.processes[0])
	require.NoError(c.t, c.evict(r, r.processes[0]))
	if config, layer := c.images[2].needs[0], c.images[2].needs[1]; c.isEvicted(r, config) || !c.isEvicted(r, layer) {
		c.failf("with local, not exactly the small blobs return")
	}
}

func (c scenario) recoverDuringUploads() {
	c.syncImage()
	c.push(c.r, simRepositories[0], c.images[2], simTags[0])
	c.round(c.r, c.p, true)
	rec := c.newRecovery(0)
	rec.before = once(afterListing, func() error {
		for ctx := c.begin("upload", c.p); c.p.Upload(ctx, false) || c.p.Upload(ctx, true); {
		}
		return nil
	})
	r := c.requireRecovery(rec)
	c.work(r, r.processes[0])
	require.NoError(c.t, c.evict(r, r.processes[0]))
	if c.work(r, r.processes[0]).Evicts {
		c.failf("without local, not all blobs return")
	}
}

// recoverWithCrashes kills one attempt after another, each a little later. The registry changes in
// between, and must not be superseded by a load that never finishes.
func (c scenario) recoverWithCrashes() {
	c.syncImage()
	rec := c.newRecovery(0)
	for crashAt := int64(1); ; crashAt++ {
		if c.work(c.r, c.p).ReadOnly == "" {
			c.deleteAll(c.r)
			c.push(c.r, simRepositories[crashAt%2], c.images[crashAt%6], simTags[0])
			c.work(c.r, c.p)
		}
		rec.crashAt = crashAt
		_, err := rec.attempt()
		if err == nil {
			break
		}
		require.ErrorIs(c.t, err, context.Canceled)
	}
	if got, want := rec.serve().log[0], c.r.log[len(c.r.log)-1]; !maps.Equal(got, want) {
		c.failf("after crashes, the recovery has %v, but the registry had %v", got, want)
	}
}

// recoverAfterLateClaim lets the claim of a failed attempt arrive after that of the next one.
func (c scenario) recoverAfterLateClaim() {
	c.syncImage()
	rec := c.newRecovery(0)
	rec.before = once("PUT snapshots/", func() error { return errInjected })
	_, err := rec.attempt()
	require.ErrorIs(c.t, err, errInjected)
	saved, err := state.Load(c.t.Context(), c.openStore(rec.loader.MemStore))
	require.NoError(c.t, err)
	late, err := c.checker.ReadSnapshot(c.t.Context(), saved.Value.Restore.Snapshot)
	require.NoError(c.t, err)
	late.Lineage = saved.Value.Lineage
	c.bucket.late = append(c.bucket.late, lateRequest{c.now.Add(writeDelay), func() {
		require.NoError(c.t, c.checker.WriteSnapshot(c.t.Context(), saved.Value.Reserved[0], late))
	}})
	c.requireRecovery(rec)
}

// condemn does what a sweep does that has overlooked the newest snapshot, and returns the key.
func (c scenario) condemn(d digest.Digest) string {
	key := c.bucket.below(layout.BlobKey(d, ""))[0]
	require.NoError(c.t, c.checker.Condemn(c.t.Context(), nil, []string{key}))
	return key
}

func (c scenario) recoverBeforeDeletion() {
	_, layer := c.syncImage()
	key := c.condemn(layer)
	r := c.requireRecovery(c.newRecovery(simLocal))
	c.bucket.remove(key)
	c.pull(r, layer)
}

func (c scenario) recoverDuringSweep() {
	im, layer := c.syncImage()
	rec := c.newRecovery(simLocal)
	var key string
	rec.before = once(afterListing, func() error { key = c.condemn(layer); return nil })
	r := c.requireRecovery(rec)
	c.bucket.remove(key)
	c.upload(r, simRepositories[1], im, true, simTags[0])
}

// recoverDamaged deletes objects that a complete snapshot needs.
func (c scenario) recoverDamaged(prefix string) {
	c.requireSync()
	c.syncImage()
	c.requireSync()
	for _, key := range slices.Clone(c.bucket.below(prefix)) {
		c.bucket.remove(key)
	}
	before := len(c.snapshots)
	if r, err := c.newRecovery(0).run(); r != nil || isTemporary(err) || len(c.snapshots) != before {
		c.failf("a recovery does not leave a damaged backup to the operator: %v", err)
	}
}

// recoverTwice loses the second disk before its registry has written a snapshot of its own. The tag
// must go back to the same image both times, although only older snapshots have that image.
func (c scenario) recoverTwice() {
	im, _ := c.syncImage()
	c.push(c.r, simRepositories[0], c.images[2], simTags[0])
	c.deleteImage(c.r, simRepositories[0], im.Digest)
	c.round(c.r, c.p, true)
	for range 2 {
		r, err := c.newRecovery(0).run()
		require.NoError(c.t, err)
		if got := r.log[0][simRepositories[0]+":"+simTags[0]]; got != im.Digest {
			c.failf("after an unfinished upload, the tag goes back to %q", got)
		}
		status, err := bucket.ReadStatus(c.t.Context(), r.clients)
		require.NoError(c.t, err)
		if abandoned := c.history().Abandoned(status.Branch); len(abandoned) > 0 {
			c.failf("a recovery leaves the snapshots %v outside its history", abandoned)
		}
		require.Len(c.t, status.Recovery.Problems, 1)
		require.Equal(c.t, simTags[0], status.Recovery.Problems[0].Tag)
	}
}

// restoreAfterCrash restores an earlier snapshot on the disk of an unfinished recovery.
func (c scenario) restoreAfterCrash() {
	c.syncImage()
	entries, want := c.history().Entries, c.r.log[len(c.r.log)-1]
	c.push(c.r, simRepositories[1], c.images[2], simTags[1])
	c.requireSync()
	rec := c.newRecovery(0)
	rec.before = once("PUT snapshots/", func() error { return errInjected })
	_, err := rec.attempt()
	require.ErrorIs(c.t, err, errInjected)

	ctx, process := rec.newRestore(restore.Choice{Snapshot: entries[len(entries)-1].String()})
	if _, err := process.Run(ctx); err != nil || !maps.Equal(rec.serve().log[0], want) {
		c.failf("a restore does not replace an unfinished recovery: %v", err)
	}
}
