//go:build full

// Package damage tests what one bad sector costs a single server. A trial damages one sector of a
// small store, keeps using the registry, and then follows the runbook. The sweep is the set of all
// trials.
package damage

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var sample = flag.Int("sweep.trials", 5, "the number of trials with a bucket, and without one; 0 runs all of them")

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	envtest.Clear()
	_ = os.Unsetenv("SSL_CERT_FILE") // Every new S3 client would parse this file again.
	timescale.Epoch = time.Now().Add(-age - time.Hour)
	vfs.Default = faultyFS{vfs.Default}
	debug.SetGCPercent(400)
	_ = flag.Set("test.parallel", "6") // The trials wait for the backup.
	m.Run()
}

type trial struct {
	name       string
	sector     sector
	fault      fault
	losesIndex bool
}

func trialsOf(sectors []sector) (trials []trial) {
	for i, s := range sectors {
		for _, f := range []fault{unreadable, zeroed, flipped} {
			trials = append(trials, trial{fmt.Sprintf("%s-%d", f, i), s, f, false})
			if !s.isInIndex() {
				trials = append(trials, trial{fmt.Sprintf("%s-%d-rebuild", f, i), s, f, true})
			}
		}
	}
	if *sample == 0 {
		return trials
	}
	rand.New(rand.NewPCG(seedtest.First(1), 0)).Shuffle(len(trials), func(i, j int) { trials[i], trials[j] = trials[j], trials[i] })
	return trials[:min(*sample, len(trials))]
}

func TestSweep(t *testing.T) {
	longtest.Skip(t)
	t.Run("disk", func(t *testing.T) { sweep(t, newOriginal(t, false)) })
	t.Run("bucket", func(t *testing.T) { sweep(t, newOriginal(t, true)) })
}

func sweep(t *testing.T, o *original) {
	sectors := sectorsOf(t, o.dir)
	trials := trialsOf(sectors)
	costs := make([]int, len(trials))
	var consents, imports, either atomic.Int32
	t.Cleanup(func() {
		t.Logf("%d trials on %d sectors with -seed=%d", len(trials), len(sectors), seedtest.First(1))
		t.Logf("at most %d of %d images had to be pushed again", slices.Max(costs), len(kept))
		t.Logf("%d needed --accept-loss, %d an import, and %d either", consents.Load(), imports.Load(), either.Load())
	})
	for i, tr := range trials {
		t.Run(tr.name, func(t *testing.T) {
			r := o.newRun(t, tr)
			r.startDamaged()
			r.keepUsing()
			costs[i] = r.followRunbook()
			r.requireHealthy()
			if r.hasConsented {
				consents.Add(1)
			}
			if r.hasImported {
				imports.Add(1)
			}
			if r.hasConsented || r.hasImported {
				either.Add(1)
			}
		})
	}
}

// With a bucket, the start itself reads records.
func TestStartRebuildsTheIndex(t *testing.T) {
	longtest.Skip(t)
	o := newOriginal(t, true)
	for _, place := range sectorsOf(t, o.dir) {
		if place.isInIndex() {
			s := o.clone(t)
			place.damage(t, s.dir, flipped)
			require.NoError(t, s.start())
			s.registry.Stop()
		}
	}
}

// run is a trial in progress.
type run struct {
	trial
	*site
	revoked    revoked
	isRepaired bool
	wanted     []image
	broken     []string // the wanted images that could not be pulled at the last check

	hasConsented, hasImported bool
}

// newRun returns a trial on a clone, and lets it run in parallel with the others.
func (o *original) newRun(t *testing.T, tr trial) *run {
	t.Parallel()
	return &run{trial: tr, site: o.clone(t), revoked: o.revoked, wanted: slices.Clone(kept)}
}

func (r *run) startDamaged() {
	r.sector.damage(r.t, r.dir, r.fault)
	r.startAfterDamage()
	if r.sector.isInIndex() {
		r.await("the index is not rebuilt", func() bool { return r.readsWholeIndex() && len(r.pullAll()) == 0 })
	}
	r.broken = r.pullAll()
	r.t.Log("broken images:", r.broken)
	if len(r.broken) > 0 {
		r.await("the status hides the damage", func() bool { return len(r.problems()) > 0 || len(r.pullAll()) == 0 })
	}
}

// startAfterDamage removes the index if the trial loses it, and then follows any advice to start
// with --accept-loss.
func (r *run) startAfterDamage() {
	if r.losesIndex {
		require.NoError(r.t, os.RemoveAll(filepath.Join(r.dir, "group-1", "index")))
	}
	err := r.start()
	if err != nil && r.losesIndex {
		require.ErrorContains(r.t, err, "--accept-loss")
		r.settings.Storage.AcceptLoss = true
		err = r.start()
	}
	require.NoError(r.t, err, "the registry does not start")
}

func (r *run) readsWholeIndex() bool {
	_, err := check.NewChecker(r.registry.Storage().Store(), check.Options{}).Count(r.t.Context(), nil)
	return err == nil
}

func (r *run) await(failure string, condition func() bool) {
	for deadline := time.Now().Add(2 * time.Minute); !condition(); time.Sleep(time.Second) {
		require.True(r.t, time.Now().Before(deadline), failure)
	}
}

func (r *run) pullAll() (broken []string) {
	for _, i := range r.wanted {
		if r.ci.TryPull(i.repository, i.reference(), i.Manifest) != nil {
			broken = append(broken, i.String())
		}
	}
	return broken
}

// keepUsing pushes, collects garbage, and backs up.
func (r *run) keepUsing() {
	r.requireContained()
	// The new image shares no layer, because its push would heal that layer.
	fresh := image{"fresh", "1", registrytest.Image("fresh")}
	require.NoError(r.t, r.ci.TryPush(fresh.repository, fresh.Manifest, fresh.tag), "an unrelated push fails")
	r.wanted = append(r.wanted, fresh)
	if err := r.collect(); err != nil {
		require.ErrorIs(r.t, err, store.ErrSkipped, "garbage collection has stopped")
	}
	r.sync()
	r.requireContained()
}

// requireContained checks that the damage has not spread, and has granted nothing.
func (r *run) requireContained() {
	broken := r.pullAll()
	for _, name := range broken {
		require.Contains(r.t, r.broken, name, "the damage has spread")
	}
	r.broken = broken
	r.requireNothingGranted()
	if r.losesIndex {
		return // Without the index, nothing tells which tags and manifests have lost their last change.
	}
	for _, i := range r.wanted {
		listing := r.ci.Do(http.MethodGet, "/v2/"+i.repository+"/tags/list", nil)
		// A repair drops the names of the lost tags.
		isListable := i.tag != "" && (!r.isRepaired || !slices.Contains(broken, i.String()))
		if isListable && listing.StatusCode != http.StatusServiceUnavailable {
			require.Contains(r.t, listing.Text(), `"`+i.tag+`"`, "a listing has a gap")
		}
	}
	for _, i := range []image{deleted, purged} {
		require.NotEqual(r.t, http.StatusOK, r.ci.Status(http.MethodGet, "/v2/"+i.repository+"/manifests/"+string(i.Digest)), "%s is back", i)
	}
}

// followRunbook returns the number of images that had to be pushed again.
func (r *run) followRunbook() (cost int) {
	report := r.repair(fsck.Options{})
	r.isRepaired = true
	r.requireContained()
	if r.objects != nil || !report.MayLackImages {
		for _, name := range r.broken {
			require.True(r.t, slices.ContainsFunc(report.Images, func(i fsck.Image) bool { return i.Name == name }), "the report omits %s", name)
		}
	}
	if r.objects == nil {
		cost = len(r.broken)
	}
	if err := r.bringBack(report); err != nil {
		require.Contains(r.t, report.Problems, check.Problem("unreadable ballot"), "only an immutable tag may have to wait: %v", err)
	}
	r.repeatLostPurge(report)
	if report.Left > 0 {
		r.hasConsented = true
		accepted := r.repair(fsck.Options{Consent: check.DiscardUnreadable})
		if r.objects == nil {
			r.repeatDecisions(accepted)
		}
		if len(r.broken) == 0 {
			require.Zero(r.t, accepted.Left, "damage is left")
		}
	}
	require.NoError(r.t, r.bringBack(report))
	return cost
}

// repeatLostPurge removes the purged manifest if the report names it for its missing layer. It can
// return only if both the index and its tombstone are lost.
func (r *run) repeatLostPurge(report *fsck.Report) {
	isPurged := func(i fsck.Image) bool { return i.Name == purged.repository+"@"+string(purged.Digest) }
	if r.losesIndex && slices.ContainsFunc(report.Images, isPurged) {
		_, err := gc.New(r.images(), gc.Options{}).Purge(r.t.Context(), gc.Purge{Repository: purged.repository, Digest: purged.Digest, By: images.ByPurge})
		require.NoError(r.t, err)
	}
}

// bringBack runs the advised imports if there is a bucket, and otherwise pushes the broken images.
func (r *run) bringBack(report *fsck.Report) (err error) {
	if len(r.broken) == 0 {
		return nil
	}
	for _, i := range report.Images {
		if !i.SavedAt.IsZero() {
			r.hasImported = true
			err = errors.Join(err, r.importAt(i))
		}
	}
	for _, i := range r.wanted {
		if r.objects == nil && slices.Contains(r.broken, i.String()) {
			err = errors.Join(err, r.ci.TryPush(i.repository, i.Manifest, i.tags()...))
		}
	}
	r.requireContained()
	if len(r.broken) > 0 {
		return errors.Join(err, fmt.Errorf("%v cannot be brought back", r.broken))
	}
	return err
}

func (r *run) requireHealthy() {
	require.Empty(r.t, r.repair(fsck.Options{}).Problems, "a second repair finds more")
	require.NoError(r.t, r.collect(), "garbage collection has not resumed")
	r.requireContained()
	if r.losesIndex && strings.Contains(fmt.Sprint(r.problems()), "before a rollback") {
		r.claim() // The backup's own record has lost its last change.
	}
	if len(r.problems()) > 0 {
		r.sync()
	}
	// The server reads the backup's status only every few seconds, so only its problems can lag.
	isOfBackup := func(p problem.Problem) bool { return strings.HasPrefix(p.Code, "backup-") }
	require.Empty(r.t, slices.DeleteFunc(r.problems(), isOfBackup), "the status still has problems")
	require.EventuallyWithT(r.t, func(c *assert.CollectT) {
		assert.Empty(c, r.problems(), "the status still has problems")
	}, time.Minute, 100*time.Millisecond)
}
