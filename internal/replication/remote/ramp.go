package remote

import "time"

const (
	// fastConnection is the speed, in bytes per second, above which a download keeps one
	// connection, unless Endpoint.Hurry was called for it.
	fastConnection = 50 << 20
	// sampleTime is the shortest duration of a sample.
	sampleTime = 500 * time.Millisecond
	// maxRise is the factor between two samples above which a connection is still speeding up.
	maxRise = 1.25
	// stepSamples is how many samples may miss the goal of a step, because new connections need
	// time for their handshakes and for TCP's slow start.
	stepSamples = 5
	// probeLead is how long the stream needs to reach the probe, so that both run side by side.
	probeLead = (stepSamples + 1) * sampleTime
)

// ramp decides how many connections a download uses. It doubles them in steps, and keeps a step
// only if each added connection adds half of the first connection's earlier speed.
type ramp struct {
	link           *link
	connections    int64
	maxConnections int64
	minSample      int64 // in bytes, because packets make the speed of a slow link uneven

	hasHelped bool    // the probe has succeeded
	single    float64 // the speed of the stream before the probe
	began     time.Time
	nextStep  time.Time
	step      *step // nil between steps
	meter     meter
	previous  sample // the sample that ended when meter began; zero after a change
}

// step is a trial of more connections.
type step struct {
	from   int64   // the number of connections before the step
	goal   float64 // the total speed that proves the step
	misses int     // the samples that have missed the goal
	start  meter
	probe  *bufferedRange // the only range of the first step; nil in later steps
}

func (a *ramp) observe(n int, waited time.Duration) {
	a.meter.own += int64(n)
	a.meter.waited += waited
}

// sample ends the current sample if it is long enough.
func (a *ramp) sample() (previous, current sample, ok bool) {
	current = a.meter.read()
	if current.duration < sampleTime || current.bytes < a.minSample {
		return sample{}, sample{}, false
	}
	previous = a.previous
	a.restartMeter()
	a.previous = current
	return previous, current, true
}

func (a *ramp) restartMeter() {
	a.meter = a.link.newMeter()
	a.previous = sample{}
}

// baseline returns the faster of two consecutive samples, once the speed has stopped rising.
// Otherwise, a step would get the credit for TCP's slow start.
func (a *ramp) baseline() (_ sample, ok bool) {
	previous, current, ok := a.sample()
	if previous.total > current.total {
		return previous, true
	}
	return current, ok && current.total <= maxRise*previous.total
}

// beginStep doubles the connections. The caller must hold the link's turn.
func (a *ramp) beginStep(before sample, probe *bufferedRange) {
	added := min(a.connections, a.maxConnections-a.connections)
	a.restartMeter()
	a.step = &step{from: a.connections, goal: before.total + float64(added)*a.single/2, start: a.meter, probe: probe}
	a.connections += added
}

func (a *ramp) endStep() {
	a.step = nil
	a.link.endTurn()
	a.restartMeter()
}

// interrupt undoes the current step, if any. The next one waits until the download is twice as
// old, so that repeated trials cost little.
func (a *ramp) interrupt() {
	if a.step != nil {
		a.connections = a.step.from
		a.nextStep = time.Now().Add(time.Since(a.began))
		a.endStep()
	}
}

// steer begins and ends the steps of the ramp.
func (r *rangeReader) steer() {
	a := &r.ramp
	switch {
	case a.began.IsZero():
		a.began = time.Now()
		a.restartMeter()
	case a.step != nil:
		r.judgeStep()
	case a.meter.isDisturbed():
		a.restartMeter()
	default:
		if baseline, ok := a.baseline(); ok {
			r.tryStep(baseline)
		}
	}
}

func (r *rangeReader) tryStep(baseline sample) {
	a := &r.ramp
	mayGrow := a.connections < a.maxConnections && !time.Now().Before(a.nextStep) && r.allowsRanges()
	if !mayGrow || baseline.isConsumerSlow {
		return
	}
	if !a.hasHelped {
		r.tryProbe(baseline)
	} else if a.link.takeTurn() {
		a.beginStep(baseline, nil)
	}
}

func (r *rangeReader) tryProbe(baseline sample) {
	a := &r.ramp
	start := r.offset + max(r.buffers.size, int64(baseline.own*probeLead.Seconds()))
	end := start + r.buffers.size
	isOnlyStream := r.stream != nil && len(r.window) == 0
	_, isHurried := a.link.hurried.Get(string(r.source.digest))
	isFastEnough := baseline.own > fastConnection && !isHurried
	if !isOnlyStream || isFastEnough || end > r.end || !a.link.allowsProbes() {
		return
	}
	probe := r.buffers.tryGet(start, end)
	if probe == nil {
		return
	}
	if !a.link.takeTurn() {
		r.buffers.put(probe)
		return
	}
	a.single = baseline.own
	a.beginStep(baseline, probe)
	r.window = append(r.window, probe)
	r.fetch(probe)
}

func (r *rangeReader) judgeStep() {
	a := &r.ramp
	if a.meter.isDisturbed() {
		r.abandonStep()
		return
	}
	previous, current, ok := a.sample()
	hasHelped := current.total >= a.step.goal
	if ok && !hasHelped {
		a.step.misses++
	}
	isOver := a.step.misses == stepSamples
	probe := a.step.probe
	if probe != nil {
		// A single sample may be a burst after a stall, and the stream may speed up by itself.
		isConfirmed := hasHelped && previous.total >= a.step.goal
		hasHelped = isConfirmed && float64(probe.filled.Load()) >= current.duration.Seconds()*a.single/2
		if !hasHelped && probe.missing() == 0 {
			// No further sample can follow, so the last one or the average decides.
			current = sample{total: max(a.previous.total, a.step.start.read().total)}
			hasHelped = current.total >= a.step.goal
		}
		isOver = isOver || probe.missing() == 0 || probe.hasFailed.Load() || r.offset == probe.start
	}
	switch {
	case hasHelped:
		a.hasHelped = true
		a.endStep()
		r.tryStep(current)
	case isOver:
		if probe != nil {
			a.link.pauseProbes()
		}
		r.abandonStep()
	}
}

// abandonStep undoes a step. If that is the probe, the stream continues alone.
func (r *rangeReader) abandonStep() {
	probe := r.ramp.step.probe
	r.ramp.interrupt()
	if probe == nil {
		return
	}
	if probe.filled.Load() == 0 {
		// A caching proxy may be downloading the whole blob for this range, and would do so again.
		r.ramp.maxConnections = 1
	}
	r.dropRanges()
}
