package mirror_test

import (
	"context"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Each pull gets the true verdict of its image, and ends at the first of these moments: the scan,
// the deadline, the client's departure, or a shutdown. The scanner uses another machine.
func TestGateModelOfHeldPulls(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed ", 0, 6, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			w := &holdWorld{gated: newGatedBy(t, "upstream.example/**"), random: rand.New(rand.NewPCG(seed, 1)), outcomes: map[digest.Digest]int{}}
			w.scannerSide = scanwait.New(w.store, scanwait.Options{})
			w.restartQueue()
			w.platforms = []digest.Digest{w.release().Children[0].Digest}
			for range 80 {
				w.step(t)
				time.Sleep(time.Duration(2+w.random.IntN(5)) * time.Second)
			}
			time.Sleep(scanwait.MaxHold)
			w.clients.Wait()
			held := 0
			for _, p := range w.pulls {
				require.False(t, p.ended.Before(p.wantEnd), "a pull has ended too early: %+v", p)
				require.False(t, p.ended.After(p.wantEnd.Add(time.Second)), "a pull has ended too late: %+v", p)
				require.Equal(t, p.wantStatus, p.status, "a pull has got the wrong verdict: %+v", p)
				if p.wantEnd.After(p.arrived) {
					held++
				}
			}
			require.NotZero(t, held)
		})
	})
}

// Without -planted, the test checks only that the edits apply.
func TestGateModelOfHeldPullsFindsPlantedBugs(t *testing.T) {
	const queue, urgent, activity = "../../supplychain/scanwait/queue.go", "../../supplychain/scanwait/urgent.go", "../../supplychain/scanwait/activity.go"
	bugs := []struct{ name, file, old, new, symptom string }{
		{"a woken pull is not judged again", "../../server/api/hold.go", "*c = call{", "if BUG { return nil }; OLD", "ended too early|wrong verdict"},
		{"a scan wakes nobody", queue, "h.wake()\n", "if !BUG { OLD }\n", "ended too late"},
		{"a failed scan ends no wait", queue, "r.Failure == nil", "(OLD || BUG)", "ended too late|urgency makes no image due"},
		{"each recheck restarts the deadline", queue, "ctx, cancel := context.WithDeadline(", "if BUG { p.Arrived = time.Now() }; OLD", "ended too late"},
		{"a recheck ends the wait", queue, "case <-q.stopped:", "if BUG { return false }\nOLD", "ended too early|is not urgent"},
		{"a shutdown ends no wait", queue, "func (q *Queue) Stop() {", "OLD if BUG { return };", "ended too late"},
		{"a pull waits without a scanner", queue, "!q.isScannerActive(ctx)", "(OLD && !BUG)", "ended too late"},
		{"only one machine knows the scanner", activity, "isStored || q.opt.ReadOnly", "OLD || BUG", "ended too early|is not urgent"},
		{"only one machine knows the pull", urgent, "len(added) == 0", "OLD || BUG", "is not urgent"},
		{"a scanned image stays urgent", urgent, "!isUnscanned(results[0])", "OLD && !BUG", "urgency makes no image due"},
		{"an answer has only one image", urgent, "q.Handouts.Sort(offers)", "OLD; if BUG && len(offers) > 1 { offers = offers[:1] }", "is not urgent"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Regexp(t, bug.symptom, program.Run(t, bug.name, "-test.run=^TestGateModelOfHeldPulls$", "-seeds=50"))
		})
	}
}

type holdWorld struct {
	*gated
	random             *rand.Rand
	queue, scannerSide *scanwait.Queue
	asked              time.Time // the scanner's last request
	platforms          []digest.Digest
	outcomes           map[digest.Digest]int // the status that each scanned image gets
	pulls              []*modelPull
	clients            sync.WaitGroup
}

type modelPull struct {
	digest                  digest.Digest
	leave                   func()
	arrived, ended, wantEnd time.Time
	status, wantStatus      int
}

func (w *holdWorld) restartQueue() {
	w.queue = scanwait.New(w.store, scanwait.Options{})
	w.t.Cleanup(loop.Start(context.Background(), w.queue.Run))
}

// open returns the pulls that should still be held. It omits those that reach their deadline now.
func (w *holdWorld) open() []*modelPull {
	return slices.DeleteFunc(slices.Clone(w.pulls), func(p *modelPull) bool { return !p.wantEnd.After(time.Now()) })
}

func (w *holdWorld) step(t *testing.T) {
	time.Sleep(time.Millisecond) // No step coincides with a deadline.
	switch n := w.random.IntN(20); {
	case n < 3:
		w.platforms = append(w.platforms, w.release().Children[0].Digest)
	case n < 11:
		w.pull(t, w.platforms[max(0, len(w.platforms)-1-w.random.IntN(2))])
	case n < 14:
		w.scanUrgent(t)
	case n < 17:
		w.scannerSide.ScannerAsked(t.Context())
		w.asked = time.Now()
	case n == 17:
		for _, p := range w.open()[:min(1, len(w.open()))] {
			p.wantEnd = time.Now()
			p.leave()
		}
	case n == 18:
		for _, p := range w.open() {
			p.wantEnd = time.Now()
		}
		w.queue.Stop()
		synctest.Wait()
		w.restartQueue()
	default: // The scanner stops.
		time.Sleep(21 * time.Minute)
	}
}

func (w *holdWorld) scanUrgent(t *testing.T) {
	urgent, err := w.scannerSide.Urgent(t.Context(), func(string) bool { return true }, 0)
	require.NoError(t, err)
	for _, p := range w.open() {
		require.Contains(t, urgent.Images, search.DueImage{Repository: lostApp, Digest: p.digest}, "a held pull is not urgent")
	}
	if len(urgent.Images) == 0 {
		return
	}
	d := urgent.Images[0].Digest
	require.NotContains(t, w.outcomes, d, "urgency makes no image due")
	status := []int{http.StatusOK, http.StatusOK, http.StatusForbidden, http.StatusServiceUnavailable}[w.random.IntN(4)]
	if status == http.StatusServiceUnavailable {
		require.NoError(t, scans.New(w.store).Fail(t.Context(), lostApp, d, "crash"))
	} else {
		require.True(t, w.scan(d, status == http.StatusForbidden))
	}
	w.outcomes[d] = status
	for _, p := range w.open() {
		if p.digest == d {
			p.wantEnd, p.wantStatus = time.Now(), status
		}
	}
}

func (w *holdWorld) pull(t *testing.T, d digest.Digest) {
	ctx, leave := context.WithCancel(t.Context())
	p := &modelPull{digest: d, leave: leave, arrived: time.Now(), wantEnd: time.Now(), wantStatus: http.StatusServiceUnavailable}
	if status, isScanned := w.outcomes[d]; isScanned {
		p.wantStatus = status
	} else if time.Since(w.asked) < 20*time.Minute {
		p.wantEnd = p.arrived.Add(scanwait.MaxHold)
	}
	w.pulls = append(w.pulls, p)
	queue := w.queue
	check := func(r *http.Request, pull api.Pull) error {
		judged, list := w.registries.CheckPull(r.Context(), pullrules.Pull{Repository: pull.Repository, Manifest: pull.Manifest})
		unscanned := pullrules.AwaitedScans(list)
		if len(unscanned) == 0 {
			return refusalFor(list)
		}
		assert.True(t, pull.MayHold)
		return &api.Hold{Wait: func() error {
			if queue.Hold(r.Context(), scanwait.Pull{Repository: judged.Repository, Unscanned: unscanned, Arrived: p.arrived}) {
				return nil
			}
			return refusalFor(list)
		}}
	}
	method := []string{http.MethodGet, http.MethodHead}[w.random.IntN(2)]
	w.clients.Go(func() {
		defer leave()
		response := httptest.NewRecorder()
		api.New(w.registries, api.Options{CheckPull: check}).ServeHTTP(response, httptest.NewRequestWithContext(ctx, method, "/v2/"+lostApp+"/manifests/"+string(d), nil))
		p.status, p.ended = response.Code, time.Now()
		if ctx.Err() != nil && response.Header().Get("Docker-Content-Digest") == "" {
			p.status = http.StatusServiceUnavailable // A client that has left needs no answer.
		}
	})
}
