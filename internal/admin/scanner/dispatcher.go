package scanner

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

const (
	// maxDrain is how long work that must run alone keeps job slots empty, before it cancels the
	// running jobs.
	maxDrain = time.Minute
	// maxDiscards limits the discarded scans of one job, so that Run ends.
	maxDiscards = 5
)

var errUnstableDatabase = errors.New("the scanner's databases keep changing during the scans; give each scanner its own TRIVY_CACHE_DIR")

// A dispatcher decides what runs when. One goroutine owns it, and alternates between dispatch and
// await. Jobs and probes run on other goroutines, and report back through channels.
type dispatcher struct {
	*runner
	slots    int
	interval time.Duration // the argument of Watch, or zero
	allSince time.Time     // if set, images with an older scan are due

	due    dueList
	urgent urgentList
	health health
	kept   *keptReports
	// attempted holds the time of each image's last attempt, because a list may still name it.
	attempted   map[search.DueImage]time.Time
	warnedAbout string // the fingerprint of the last VEX documents

	running   map[digest.Digest]*job
	repeats   []*job    // the jobs that must run again
	drainEnds time.Time // is set while work that must run alone waits for the running jobs
	finished  chan jobResult
	probed    chan probeResult
}

func newDispatcher(s *Scanner) *dispatcher {
	return &dispatcher{
		runner: newRunner(s), slots: max(s.Jobs, 1), kept: newKeptReports(),
		attempted: make(map[search.DueImage]time.Time), running: make(map[digest.Digest]*job),
		finished: make(chan jobResult), probed: make(chan probeResult),
	}
}

// stop cancels the jobs and the probe, and waits until they have removed their files.
func (d *dispatcher) stop(cancel context.CancelFunc) {
	cancel()
	for len(d.running) > 0 {
		_ = d.finish(<-d.finished) // The caller already has an error, or has asked to stop.
	}
	if d.health.probing != noProbe {
		<-d.probed
	}
}

// isIdle reports whether nothing runs, and the registry has confirmed that nothing else is due.
func (d *dispatcher) isIdle() bool {
	return len(d.running)+len(d.repeats) == 0 && d.health.isProven && d.health.probing == noProbe && d.due.isFinal()
}

func (d *dispatcher) isFull() bool {
	return len(d.running) >= d.slots || slices.ContainsFunc(slices.Collect(maps.Values(d.running)), runsAlone)
}

func runsAlone(j *job) bool { return j.after == repeatAlone }

func (d *dispatcher) hasRoom() bool {
	return d.health.isProven && d.drainEnds.IsZero() && !d.isFull()
}

// isBusy reports whether a digest has a job. It never gets a second one.
func (d *dispatcher) isBusy(image digest.Digest) bool {
	return d.running[image] != nil || slices.ContainsFunc(d.repeats, func(j *job) bool { return j.image.Digest == image })
}

// mayRescan keeps one of several slots free of rescans, so that a held pull's scan starts at once.
func (d *dispatcher) mayRescan() bool {
	rescans := 0
	for _, j := range d.running {
		if j.isRescan {
			rescans++
		}
	}
	return rescans < max(d.slots-1, 1) || !d.allSince.IsZero()
}

// dispatch starts the probe if it is due, and fills the free slots.
func (d *dispatcher) dispatch(ctx context.Context) error {
	isProbeDue := d.health.isProbeDue()
	isUpdateDue := isProbeDue && d.trivy.isUpdateDue()
	mustRunAlone := isUpdateDue || slices.ContainsFunc(d.repeats, runsAlone)
	if mustRunAlone && len(d.running) > 0 {
		d.drain()
		return nil
	}
	d.drainEnds = time.Time{}
	if isUpdateDue {
		d.health.isProven = false
	}
	if isProbeDue {
		d.startProbe(ctx, mainProbe)
	}
	for d.hasRoom() {
		j, err := d.next(ctx)
		if err != nil {
			return err
		}
		if j == nil {
			break
		}
		d.start(ctx, j)
	}
	return nil
}

// drain cancels the running jobs once they have kept a slot empty for maxDrain.
func (d *dispatcher) drain() {
	if time.Now().Before(d.drainEnds) {
		return
	}
	if !d.drainEnds.IsZero() && !d.isFull() {
		for _, j := range d.running {
			j.cancel()
		}
	}
	d.drainEnds = time.Now().Add(maxDrain)
}

// next returns the job for a free slot, or nil.
func (d *dispatcher) next(ctx context.Context) (*job, error) {
	if j := d.nextRepeat(); j != nil {
		return j, nil
	}
	j, err := d.nextUrgent(ctx)
	if err != nil {
		return nil, err
	}
	if j != nil {
		return j, nil
	}
	return d.nextDue(ctx)
}

func (d *dispatcher) nextRepeat() *job {
	i := slices.IndexFunc(d.repeats, runsAlone)
	if i < 0 {
		i = slices.IndexFunc(d.repeats, func(j *job) bool {
			awaitsJava := j.after == repeatWithJava && d.health.probing == javaUpdate
			return !awaitsJava && (!j.isRescan || d.mayRescan())
		})
	}
	if i < 0 {
		return nil
	}
	j := d.repeats[i]
	d.repeats = slices.Delete(d.repeats, i, i+1)
	return j
}

func (d *dispatcher) start(ctx context.Context, j *job) {
	ctx, j.cancel = context.WithCancel(ctx)
	j.health = d.health
	j.kept = d.kept.get(j.image.Digest, j.vex, d.trivy.files())
	d.running[j.image.Digest] = j
	go func() { d.finished <- d.work(ctx, j) }()
}

// await waits until dispatch may have something to do.
func (d *dispatcher) await(ctx context.Context) error {
	var waiter sync.WaitGroup
	defer waiter.Wait()
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	deadline := d.nextDeadline()
	askAt := deadline
	if d.hasRoom() {
		askAt = d.urgent.nextRequest
	}
	d.urgent.unread = nil
	woken := make(chan *urgentAnswer, 1)
	waiter.Go(func() { woken <- d.awaitUrgent(waiting, askAt, deadline) })
	select {
	case result := <-d.finished:
		return d.finish(result)
	case result := <-d.probed:
		return d.finishProbe(ctx, result)
	case d.urgent.unread = <-woken:
		return context.Cause(ctx)
	}
}

// nextDeadline returns when dispatch must run again even if nothing happens.
func (d *dispatcher) nextDeadline() time.Time {
	if !d.drainEnds.IsZero() {
		return d.drainEnds
	}
	deadlines := []time.Time{time.Now().Add(probeInterval)}
	if d.health.probing == noProbe {
		deadlines = append(deadlines, d.health.nextProbe)
	}
	if d.hasRoom() {
		deadlines = append(deadlines, d.due.expires)
	}
	return slices.MinFunc(deadlines, time.Time.Compare)
}

// finish takes over what a job has learned, and schedules its repetition.
func (d *dispatcher) finish(r jobResult) error {
	j := r.job
	j.cancel()
	j.after = r.sequel
	delete(d.running, j.image.Digest)
	if j.isFromDueList {
		d.due.markUsed()
	}
	for _, image := range r.attempted {
		d.attempted[image] = time.Now()
	}
	for _, outcome := range r.outcomes {
		d.Done(outcome)
	}
	if r.java != nil {
		d.noteJava(*r.java)
	}
	if r.reusable != nil {
		d.kept.put(j.image.Digest, r.reusable)
	}
	switch r.sequel {
	case nothing:
		if errors.Is(r.err, errBrokenTool) {
			d.health.distrust()
		}
		return r.err
	case leaveDue:
		d.urgent.forget(j.image)
		return nil
	case repeat, repeatAlone:
		j.hasFailed = true
	case discard, repeatWithJava:
		if r.sequel == discard {
			d.kept = newKeptReports()
		}
		if d.health.probing != javaUpdate { // Its own download changes the files for a while.
			j.discards++
		}
		if j.discards > maxDiscards {
			return errUnstableDatabase
		}
	}
	d.repeats = append(d.repeats, j)
	return nil
}
