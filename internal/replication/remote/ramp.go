package remote

import "time"

const (
	// fastConnection is the speed, in bytes per second, above which a download keeps one
	// connection.
	fastConnection = 50 << 20
	// baselineTime is the shortest sample before a step, and stepTime the shortest during a step.
	baselineTime = time.Second
	stepTime     = 500 * time.Millisecond
	// stepSamples is how many samples a step gets to prove itself. New connections need some of
	// them for their handshakes and for TCP's slow start.
	stepSamples = 5
	// probeLead is how long the stream needs to reach the probe, so that both run side by side.
	probeLead = (stepSamples + 1) * stepTime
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
}

// step is a trial of more connections.
type step struct {
	from    int64   // the number of connections before the step
	goal    float64 // the total speed that proves the step
	samples int
	start   meter
	probe   *bufferedRange // the only range of the first step; nil in later steps
}

func (a *ramp) observe(n int, waited time.Duration) {
	a.meter.own += int64(n)
	a.meter.waited += waited
}

// sample ends the current sample if it is long enough.
func (a *ramp) sample(minTime time.Duration) (_ sample, ok bool) {
	s := a.meter.read()
	if s.duration < minTime || s.bytes < a.minSample {
		return sample{}, false
	}
	a.meter = a.link.newMeter()
	return s, true
}

// beginStep doubles the connections. The caller must hold the link's turn.
func (a *ramp) beginStep(before sample, probe *bufferedRange) {
	added := min(a.connections, a.maxConnections-a.connections)
	a.meter = a.link.newMeter()
	a.step = &step{from: a.connections, goal: before.total + float64(added)*a.single/2, start: a.meter, probe: probe}
	a.connections += added
}

func (a *ramp) endStep() {
	a.step = nil
	a.link.endTurn()
	a.meter = a.link.newMeter()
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
		a.meter = a.link.newMeter()
	case a.step != nil:
		r.judgeStep()
	case a.meter.isDisturbed():
		a.meter = a.link.newMeter()
	default:
		if baseline, ok := a.sample(baselineTime); ok {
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
	if !isOnlyStream || baseline.own > fastConnection || end > r.end || !a.link.allowsProbes() {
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
	probe := a.step.probe
	if a.meter.isDisturbed() {
		r.abandonStep()
		return
	}
	s, ok := a.sample(stepTime)
	if ok {
		a.step.samples++
	}
	isOver := a.step.samples == stepSamples
	if probe != nil {
		isOver = isOver || probe.missing() == 0 || probe.hasFailed.Load() || r.offset == probe.start
		if !ok && probe.missing() == 0 {
			s = a.step.start.read()
		}
	}
	// The stream may speed up by itself, so the probe's own bytes must explain the gain.
	isExplained := probe == nil || float64(probe.filled.Load()) >= s.duration.Seconds()*a.single/2
	switch {
	case s.total >= a.step.goal && isExplained:
		a.hasHelped = true
		a.endStep()
		r.tryStep(s)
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
