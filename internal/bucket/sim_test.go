package bucket_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var simTrace = flag.Int("sim.trace", 40, "how many of the last events a failure shows")

func TestMain(m *testing.M) {
	envtest.Clear()
	debug.SetGCPercent(400)
	imagestest.StartEpochNow()
	os.Exit(m.Run())
}

const (
	simHistory    = 24 * time.Hour
	simUploadPart = 40
	simSteps      = 70
)

// sim runs registries against one bucket. A process is paused by running other steps from within
// one of its requests, so the simulation needs no scheduler.
type sim struct {
	t    *testing.T
	rand *rand.Rand
	dir  string

	clockMu  sync.Mutex // lets the stores read now from their own goroutines
	now      time.Time
	readings map[int64]int // the length of the model's log at each reading of a process's clock

	images     []*simImage
	bucket     simBucket
	checker    *layout.Bucket // without faults
	registries []*simRegistry
	started    int       // counts the registries that were started, and the claims
	copies     []simDisk // old copies of disks

	evicts             bool // the registries have bucket.local
	faulty, interleave bool
	depth              int        // the number of paused requests
	hook               sync.Mutex // held while a storage request is paused
	// interruption, if not nil, runs before the next request that begins with interruptAt.
	interruption func()
	interruptAt  string

	snapshots         map[string]*simSnapshot
	destroyed         map[digest.Digest]bool // blobs that the operator has deleted from the bucket
	dropped           map[string]bool        // branches
	bucketClockJumped bool
	events            []string

	listing  memo[int, *layout.History]
	snapshot memo[snapshotVersion, *layout.Snapshot]
	restored memo[catalogVersion, contents]
	needs    memo[catalogVersion, []string]
}

func simulateFaults(t *testing.T, seed uint64) {
	s := newSim(t, seed)
	defer reportViolation(t)
	first := s.newDisk()
	first.mayWrite = true
	s.sync(s.start(first))
	s.faulty, s.interleave = true, true
	for range simSteps {
		s.step()
	}
	s.faulty, s.interleave = false, false
	s.heal()
}

// TestSimulation checks the guarantees of the backup with faults and a careless operator, and then
// checks that following the advice of the status leads to a clean state.
func TestSimulation(t *testing.T) {
	longtest.Skip(t)
	for _, race := range races {
		t.Run(race.name, func(t *testing.T) {
			defer reportViolation(t)
			race.run(newScenario(t))
		})
	}
	t.Run("the successor's snapshots expire after a listing", func(t *testing.T) { simulateFaults(t, 806) })
	seeds := longtest.Seeds(12)
	if testing.Short() {
		seeds = min(seeds, 3)
	}
	for seed := range seedtest.Range(t, 1, seeds) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) { simulateFaults(t, seed) })
		t.Run(fmt.Sprint("copies", seed), func(t *testing.T) {
			defer reportViolation(t)
			c := newScenario(t)
			c.rand = rand.New(rand.NewPCG(seed, 80))
			simulateCopies(c)
		})
		if seed%3 == 0 {
			t.Run(fmt.Sprint("groups", seed), func(t *testing.T) {
				defer reportViolation(t)
				simulateGroups(newSim(t, seed))
			})
		}
	}
}

func newSim(t *testing.T, seed uint64) *sim {
	s := &sim{
		t: t, rand: rand.New(rand.NewPCG(seed, 56)), dir: t.TempDir(), now: time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour),
		bucket:   simBucket{objects: map[string]simObject{}, uploads: map[string]*simUpload{}, ever: map[string][]byte{}},
		readings: map[int64]int{}, snapshots: map[string]*simSnapshot{}, destroyed: map[digest.Digest]bool{}, dropped: map[string]bool{},
	}
	s.evicts = seed%4 != 0
	s.checker = s.layout(nil)
	s.makeImages()
	return s
}

func pick[T any](s *sim, from []T) T { return from[s.rand.IntN(len(from))] }

func (s *sim) chance(percent int) bool { return s.rand.IntN(100) < percent }

func (s *sim) newID() string { return fmt.Sprintf("%016x%016x", s.rand.Uint64(), s.rand.Uint64()) }

func (s *sim) logf(format string, args ...any) {
	s.events = append(s.events, strings.Repeat("    ", s.depth)+fmt.Sprintf(format, args...))
}

type violation string

// failf panics, because a check can run on a goroutine of the storage.
func (s *sim) failf(format string, args ...any) {
	events := strings.Join(s.events[max(0, len(s.events)-*simTrace):], "\n")
	panic(violation(fmt.Sprintf("%s\nviolation in %s: %s", events, s.t.Name(), fmt.Sprintf(format, args...))))
}

func reportViolation(t *testing.T) {
	switch v := recover().(type) {
	case nil:
	case violation:
		t.Error(v)
	default:
		panic(v)
	}
}

func (s *sim) clock() time.Time {
	s.clockMu.Lock()
	defer s.clockMu.Unlock()
	return s.now
}

// advance lets time pass, and executes the late requests that become due.
func (s *sim) advance(d time.Duration) {
	s.clockMu.Lock()
	s.now = s.now.Add(d)
	s.clockMu.Unlock()
	s.bucket.late = slices.DeleteFunc(s.bucket.late, func(r lateRequest) bool {
		if r.due.After(s.now) {
			return false
		}
		r.execute()
		return true
	})
}

// operation describes the origin of a request.
type operation struct {
	kind     string
	registry *simRegistry
	history  *layout.History // at the start; nil while there has been only one registry
	starts   int             // sim.started at the start
	// wrongBucket makes all requests go to an empty bucket.
	wrongBucket bool
}

type operationKey struct{}

func (s *sim) begin(kind string, p *simProcess) context.Context {
	op := &operation{kind: kind, registry: p.registry, starts: s.started}
	if s.started > 1 {
		op.history = s.history()
	}
	return context.WithValue(p.ctx, operationKey{}, op)
}

func operationOf(ctx context.Context) *operation { return ctx.Value(operationKey{}).(*operation) }

// pause may run other steps while a request is pending. It favors the requests around which the
// protocol is delicate.
func (s *sim) pause(ctx context.Context, request string) {
	if interruption := s.interruption; interruption != nil && strings.HasPrefix(request, s.interruptAt) {
		s.interruption = nil
		interruption()
	}
	op, percent := operationOf(ctx), 0
	switch {
	case op.kind == "client" || !s.interleave || s.depth >= 2 || !s.hook.TryLock():
		return
	case op.kind == "sweep" && request == "LIST sweeps/" && len(s.bucket.late) > 0,
		strings.HasPrefix(request, "PUT sweeps/"), strings.HasPrefix(request, "DELETE blobs/"):
		percent = 30
	case strings.HasPrefix(request, "PUT snapshots/"), strings.HasPrefix(request, "PUT blobs/"), strings.HasPrefix(request, "FINISH"):
		percent = 6
	case s.chance(30):
		percent = 1
	}
	s.hook.Unlock()
	if !s.chance(percent) {
		return
	}
	s.logf("paused at %s", request)
	s.depth++
	defer func() { s.depth-- }()
	switch r := pick(s, s.registries); {
	case op.kind == "sweep" && s.chance(80):
		if s.chance(80) {
			r = op.registry
		}
		for range 3 {
			s.push(r, pick(s, simRepositories), pick(s, s.images), pick(s, simTags))
		}
		if request != "LIST sweeps/" {
			s.work(r, r.processes[0])
		}
		if _ = s.evict(r, r.processes[0]); s.evicts && s.chance(40) {
			s.deleteAll(r)
			s.hours(r, r.processes[0], 50)
		}
	case s.chance(15):
		s.deleteAll(r)
		s.days(r, r.processes[s.rand.IntN(2)])
	default:
		for range 1 + s.rand.IntN(3) {
			s.step()
		}
	}
}

func (s *sim) step() {
	s.advance(time.Duration(s.rand.Int64N(int64(20 * time.Minute))))
	r, i := pick(s, s.registries), s.rand.IntN(10)/9
	p := r.processes[i]
	if s.evicts && s.chance(50) {
		s.evictionStep(r, p)
	}
	switch n := s.rand.IntN(100); {
	case n < 30:
		s.change(r)
	case n < 48:
		s.round(r, p, true)
	case n < 54:
		p.Upload(s.begin("upload", p), s.chance(50))
		s.round(r, p, false)
	case n < 60:
		s.work(r, p)
	case n < 66:
		s.scheduledStep(r)
	case n < 70:
		s.sync(r)
	case n < 75:
		if s.chance(60) {
			s.deleteAll(r)
		}
		s.days(r, p)
	case n < 79:
		s.logf("%s restarts", r)
		s.restart(r, i)
	case n < 82:
		im := pick(s, s.images)
		if s.chance(70) {
			s.push(r, pick(s, simRepositories), im, pick(s, simTags))
		}
		s.damage(r, pick(s, im.needs))
	case n < 88:
		s.followAdvice(r)
	case n < 91 && s.evicts:
		s.loseDisk(r)
	default:
		s.operate(r)
	}
}

// operate takes a rare or careless action.
func (s *sim) operate(r *simRegistry) {
	switch s.rand.IntN(12) {
	case 0, 1:
		if !r.changing {
			s.copies = append(s.copies, r.clone())
		}
	case 2, 3, 4:
		if len(s.copies) > 0 {
			s.logf("a copy of a disk is started")
			started := s.start(pick(s, s.copies).clone())
			if s.chance(50) {
				s.stop(r)
			}
			if p := started.processes[0]; s.chance(50) { // Otherwise, the bucket is unreachable at the start.
				s.logf("%s checks whether it is behind: %v", started, p.backup.CheckBehind(s.begin("start", p), time.Hour))
			}
		}
	case 5:
		s.restore(s.chance(70))
	case 6:
		s.logf("an unrelated registry is started")
		s.change(s.start(s.newDisk()))
	case 7:
		r.skew = time.Duration(s.rand.Int64N(800)-400) * 24 * time.Hour
		s.logf("%s has a skew of %v", r, r.skew)
	case 8:
		s.logf("everything is shut down for a while")
		s.advance(time.Duration(s.rand.Int64N(6*24)) * time.Hour)
		if s.chance(30) {
			s.bucket.skew, s.bucketClockJumped = time.Duration(s.rand.Int64N(60)-30)*24*time.Hour, true
		}
	case 9:
		s.purge(r, pick(s, simRepositories), pick(s, s.images))
	case 10:
		if blobs := s.bucket.below("blobs/"); len(blobs) > 0 {
			key := pick(s, blobs)
			s.logf("somebody deletes %s", key)
			s.destroyed[layout.BlobDigest(key)] = true
			s.bucket.remove(key)
		}
	default:
		s.claim(r, false)
	}
	if len(s.registries) > 3 {
		s.stop(s.registries[0])
	}
}

// round runs a round unless one is paused, proves the resulting status, and runs a due sweep.
func (s *sim) round(r *simRegistry, p *simProcess, capture bool) (status bucket.Status) {
	if p.publishes || p.ctx.Err() != nil {
		return status
	}
	return s.runRound(r, p, func(ctx context.Context) (bucket.Status, error) { return p.Round(ctx, capture) })
}

// runRound is the part of round that the schedule shares. A status without a state means that no
// round has run.
func (s *sim) runRound(r *simRegistry, p *simProcess, run func(context.Context) (bucket.Status, error)) bucket.Status {
	p.publishes = true
	ctx := s.begin("round", p)
	status, err := run(ctx)
	p.publishes = false
	if p.ctx.Err() != nil {
		return bucket.Status{}
	}
	require.NoError(s.t, err)
	if status.State == "" {
		return status
	}
	s.logf("%s: %s, %s %v", r, status.State, status.Snapshot, status.Advice())
	if h := operationOf(ctx).history; h != nil && status.Error+status.ReadOnly == "" && h.SupersededBy(status.Branch) != "" {
		s.failf("%s continues on the superseded branch %s", r, status.Branch)
	}
	if r.readOnly = status.ReadOnly != ""; !r.changing {
		s.prove(r, status)
	}
	if status.Error == "" && (p.CheckDue() || p.SweepDue()) && !p.sweeps {
		p.sweeps = true
		s.logf("%s checks its inventory: %v", r, p.CheckInventory(s.begin("check", p)))
		p.sweeps = false
	}
	if status.Error == "" && p.SweepDue() && !p.sweeps {
		p.sweeps = true
		p.swept++
		if err := p.Sweep(s.begin("sweep", p)); errors.Is(err, layout.ErrDamaged) {
			status.CleanupError = err.Error()
			s.deleteAdvised(err.Error())
		}
		p.sweeps = false
	}
	return status
}

// work runs a round, and the uploads that the round has queued.
func (s *sim) work(r *simRegistry, p *simProcess) bucket.Status {
	status := s.round(r, p, true)
	if status.PendingBlobs == 0 {
		return status
	}
	for range 20 {
		if ctx := s.begin("upload", p); !p.Upload(ctx, false) && !p.Upload(ctx, true) {
			break
		}
	}
	return s.round(r, p, false)
}

// hours runs a registry for a time, without garbage collection.
func (s *sim) hours(r *simRegistry, p *simProcess, n int) {
	interleave := s.interleave
	s.interleave = false
	for range n {
		s.advance(time.Hour)
		s.work(r, p)
	}
	s.interleave = interleave
}

// days runs a registry until its present snapshots have expired, and their objects may be swept.
func (s *sim) days(r *simRegistry, p *simProcess) {
	if p.publishes || r.changing {
		return
	}
	s.logf("%s runs for days", r)
	interleave := s.interleave
	for hour, swept := 0, 0; hour < 80 && (hour < 52 || p.swept == swept || p.SweepDue() && s.chance(50)); hour++ {
		if s.advance(time.Hour); hour == 2 {
			s.collect(r)
		}
		s.interleave = interleave && hour > 50
		if status := s.work(r, p); status.ReadOnly != "" || len(status.OpenBranches) > 0 && hour > 26 {
			break
		}
		if hour <= 50 {
			swept = p.swept
		}
	}
	s.interleave = interleave
}

// sync does the work of bucket.Sync. After a success, it restores the bucket as a user would.
func (s *sim) sync(r *simRegistry) (status bucket.Status, err error) {
	if r.changing {
		return status, errors.New("busy")
	}
	request, err := bucket.RequestSync(s.t.Context(), r.clients)
	require.NoError(s.t, err)
	since, done := len(r.log)-1, false
	for i := 0; i < 5 && !done; i++ {
		status = s.work(r, r.processes[0])
		done, err = status.Answers(request)
	}
	if !done {
		return status, errors.New("the sync does not finish")
	}
	if err != nil || len(status.OpenBranches) > 0 {
		return status, err
	}
	if s.readings[status.Synced.UnixNano()] < since {
		s.failf("the sync of %s returns with an earlier claim", r)
	}
	if h := s.history(); !slices.Equal(h.Open(), []string{status.Branch}) || s.interleave && s.started > 1 && s.isOvertaken(r, h, status.Branch) {
		return status, nil // Another registry has written since the sync's last listing.
	}
	disk, report := s.restoreInto(restore.Options{})
	if report == nil {
		s.failf("the bucket cannot be restored after a sync")
	}
	s.compareContents(r, "the restore", disk.log[0], r.log[since:], true)
	return status, nil
}

// isOvertaken reports whether another registry has written the newest snapshot of a branch after
// the given registry wrote its own.
func (s *sim) isOvertaken(r *simRegistry, h *layout.History, branch string) bool {
	own := 0
	for _, e := range h.Of(branch) {
		if known := s.snapshots[e.String()]; known.writer == r {
			own = max(own, known.number)
		}
	}
	return slices.ContainsFunc(h.Of(branch), func(e layout.Entry) bool { return s.snapshots[e.String()].number > own })
}

// restoreInto restores into a new disk. It sometimes interrupts the restore, and then continues it.
func (s *sim) restoreInto(opt restore.Options) (simDisk, *restore.Report) {
	disk, ctx := s.newDisk(), s.t.Context()
	opened := s.openStore(disk.MemStore)
	if opt.TempDir = s.dir; s.evicts && s.chance(50) {
		opt.CopyUpTo = simMaxResident
	}
	if s.chance(20) {
		interrupted, cancel := context.WithCancel(ctx)
		defer cancel()
		_, err := restore.New(s.openStore(hookedStore{Store: disk.MemStore, write: cancel}), s.checker, opt).Run(interrupted)
		if _, served := bucket.ReadStatus(ctx, opened); errors.Is(err, context.Canceled) && !errors.Is(served, bucket.ErrUnfinished) {
			s.failf("an unfinished restore can be served")
		} else if err == nil {
			disk = s.newDisk()
			opened = s.openStore(disk.MemStore)
		}
	}
	report, err := restore.New(opened, s.checker, opt).Run(ctx)
	if err != nil {
		s.logf("the restore fails: %v", err)
		return disk, nil
	}
	disk.log, disk.mayWrite = []contents{s.read(opened)}, opt.Claim
	s.checkPulls(opened, disk.log[0])
	return disk, report
}

func (s *sim) restore(claim bool) {
	opt := restore.Options{Claim: claim}
	if entries := s.history().Entries; len(entries) > 0 && s.chance(50) {
		opt.Snapshot = pick(s, entries).String()
	} else if s.chance(30) {
		opt.At = s.now.Add(-time.Duration(s.rand.Int64N(int64(simHistory))))
	}
	disk, report := s.restoreInto(opt)
	if report == nil {
		return
	}
	if !opt.At.IsZero() && report.Time.After(opt.At) {
		s.failf("a restore at %v has the time %v", opt.At, report.Time)
	}
	s.logf("%s is restored, with claim = %v", report.Snapshot, claim)
	s.start(disk).readOnly = !claim
}

func (s *sim) claim(r *simRegistry, takeOver bool) {
	p, before := r.processes[0], r.mayWrite
	r.mayWrite = true
	s.started++
	_, err := p.backup.Claim(s.begin("claim", p), takeOver)
	s.logf("%s claims: %v", r, err)
	r.claimed = r.claimed || !errors.Is(err, bucket.ErrForeign) // Another claim can run within this one.
	r.mayWrite = before || r.claimed
	s.started++
}

func (s *sim) purge(r *simRegistry, repository string, im *simImage) {
	request := bucket.Purge{Repository: repository, Digest: im.Digest}
	s.request(r, "purge "+string(request.Digest[:15]), func(ctx context.Context) error {
		done, err := gc.New(r.clients, gc.Options{}).Purge(ctx, gc.Purge{Repository: request.Repository, Digest: request.Digest})
		request.Gone = done.Gone
		return err
	})
	for _, d := range request.Gone {
		r.lost[d] = true // A snapshot may name the blob before it was uploaded.
	}
	p := r.processes[0]
	done, err := p.backup.Purge(s.begin("purge", p), request)
	s.logf("%s purges %v from the bucket: %v", r, done.Blobs, err)
}

var advisedDeletion = regexp.MustCompile(`delete the snapshot s3://simulation/(\S+)`)

func (s *sim) deleteAdvised(advice string) {
	if m := advisedDeletion.FindStringSubmatch(advice); m != nil {
		if s.snapshots[m[1][len("snapshots/"):]].needs != nil && len(s.bucket.below(m[1])) > 0 {
			s.failf("the advice is to delete the complete snapshot %s", m[1])
		}
		s.logf("the operator deletes %s", m[1])
		s.bucket.remove(m[1])
	}
}

// followAdvice syncs a registry, and does what the status says. It reports whether all was well.
func (s *sim) followAdvice(r *simRegistry) bool {
	status, err := s.sync(r)
	_ = s.evict(r, r.processes[0]) // A push may be waiting for the survey.
	advice := strings.Join(status.Advice(), "\n")
	switch {
	case strings.Contains(advice, `"bucket claim --take-over"`):
		s.claim(r, true)
	case strings.Contains(advice, `"bucket claim"`):
		s.claim(r, false)
	case strings.Contains(advice, `"status" names any other remedies`) && len(s.registries) == 1:
		s.claim(r, false) // A server advises this after a roll call, which these processes omit.
	case strings.Contains(advice, "push the image again, or delete it"):
		for _, p := range status.Problems {
			if s.chance(50) {
				s.push(r, p.Repository, s.image(p.Digest))
			} else {
				s.deleteImage(r, p.Repository, s.images[len(s.images)-1].Digest)
				s.deleteImage(r, p.Repository, p.Digest)
			}
		}
	case len(status.SupersededBranches) > 0:
		p, branch := r.processes[0], status.SupersededBranches[0]
		s.dropped[branch] = true
		_, err := p.backup.Drop(s.begin("drop", p), bucket.Drop{Branch: branch, AfterFork: s.chance(70)})
		s.logf("%s drops %s: %v", r, branch, err)
	default:
		return err == nil && status.State == bucket.StateInSync
	}
	return false
}

// checkSyncReplacesObject deletes an object that the publisher believes to exist, and requires the
// next sync to upload it again.
func (s *sim) checkSyncReplacesObject(r *simRegistry) {
	im := pick(s, s.images)
	s.push(r, simRepositories[0], im, simTags[0])
	blob := pick(s, im.needs)
	if status, err := s.sync(r); err != nil || status.State != bucket.StateInSync {
		return // The push has relied on a damaged blob.
	}
	prefix := layout.BlobKey(blob, "")
	for _, key := range slices.Clone(s.bucket.below(prefix)) {
		s.logf("somebody deletes %s", key)
		s.bucket.remove(key)
	}
	s.destroyed[blob] = true // This excuses the claims that precede the upload.
	if status, err := s.sync(r); err != nil || status.ProblemCount == 0 && len(s.bucket.below(prefix)) == 0 {
		s.failf("a sync does not replace the deleted blob %s: %v", blob, err)
	}
}

// heal keeps one registry, and checks that the advice leads to a clean bucket.
func (s *sim) heal() {
	r := pick(s, s.registries)
	for _, other := range slices.Clone(s.registries) {
		if other != r {
			s.stop(other)
		}
	}
	s.advance(deleteDelay)
	s.removeCorrupt()
	s.bucket.skew = max(s.bucket.skew, 30*24*time.Hour) // A sweep needs a clock that does not go back.
	for i := 0; !s.followAdvice(r); i++ {
		if i == 40 {
			s.failf("following the advice does not help")
		}
	}
	lost := maps.Clone(r.lost)
	// The sync has found and replaced the objects that somebody had deleted.
	clear(s.destroyed)
	clear(r.lost)
	r.proved = simClaim{}
	for _, known := range s.snapshots {
		known.needs = nil
	}
	status, _ := s.sync(r)
	require.Equal(s.t, bucket.StateInSync, status.State)
	r.lost = lost // The disk may still have damaged blobs, of which the bucket has intact copies.
	if s.evicts {
		s.checkWayBack(r)
	}
	s.checkSyncReplacesObject(r)
	s.checkSchedule(r)

	s.deleteAll(r)
	s.advance(2 * time.Hour)
	s.collect(r)
	for range int(simHistory/time.Hour) + 3*24 {
		s.advance(time.Hour)
		s.work(r, r.processes[0])
	}
	if left := slices.Concat(s.bucket.below("blobs/"), s.partsWithoutFacts()); len(left) > 0 || len(s.bucket.uploads) > 0 {
		s.failf("an empty registry keeps the objects %v and %d uploads", left, len(s.bucket.uploads))
	}
	if n, sweeps := len(s.bucket.below("snapshots/")), len(s.bucket.below("sweeps/")); n < 24 || n > 30 || sweeps != 1 {
		s.failf("an idle registry keeps %d snapshots and %d sweeps", n, sweeps)
	}
	s.checkPushDuringSweep(r)
}

// checkPushDuringSweep completes a snapshot with unused objects just before a sweep condemns them.
// Random steps rarely reach this interleaving. The registry must be empty.
func (s *sim) checkPushDuringSweep(r *simRegistry) {
	clear(s.destroyed)
	im, p := s.images[0], r.processes[0]
	for i, d := range im.needs {
		s.store(r, s.checker.NewBlobKey(d), simObject{im.blobs[i], s.now.Add(s.bucket.skew - 72*time.Hour)})
	}
	_, err := s.sync(r)
	require.NoError(s.t, err)
	sweeper := scenario{s, r, p}.process(s.checker.String(), func(request string) error {
		if strings.HasPrefix(request, "PUT sweeps/") {
			s.push(r, simRepositories[0], im, simTags[0])
			s.work(r, p)
		}
		return nil
	})
	require.NoError(s.t, sweeper.Sweep(s.begin("sweep", p)))
}
