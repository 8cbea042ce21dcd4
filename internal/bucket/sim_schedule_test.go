package bucket_test

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

const simTick = 500 * time.Millisecond

// tick lets a process follow its schedule and its lease for a moment, including its uploads.
func (s *sim) tick(r *simRegistry, p *simProcess) {
	if p.publishes || p.ctx.Err() != nil {
		return
	}
	s.runRound(r, p, func(ctx context.Context) (bucket.Status, error) {
		if ran, err := p.Tick(ctx); !ran || err != nil || !p.Leads() {
			return bucket.Status{}, err
		}
		return p.ReadStatus(ctx)
	})
	for range 20 {
		if ctx := s.begin("upload", p); !p.Leads() || !p.Upload(ctx, false) && !p.Upload(ctx, true) {
			break
		}
	}
}

// runFor lets both processes of a registry follow their schedules.
func (s *sim) runFor(r *simRegistry, d time.Duration) {
	for range d / simTick {
		s.advance(simTick)
		for _, p := range r.processes {
			s.tick(r, p)
		}
	}
}

func (s *sim) status(r *simRegistry) bucket.Status {
	status, err := r.processes[0].ReadStatus(s.t.Context())
	require.NoError(s.t, err)
	return status
}

// covers reports whether a status claims the given number of changes.
func (s *sim) covers(status bucket.Status, changes int) bool {
	return status.Snapshot != "" && s.readings[status.Synced.UnixNano()] >= changes
}

// scheduledStep changes a registry that follows its schedule, and sometimes stops it.
func (s *sim) scheduledStep(r *simRegistry) {
	for range 3 {
		s.change(r)
		s.runFor(r, time.Duration(s.rand.IntN(6))*simTick)
	}
	if s.chance(50) {
		s.lastRound(r)
	}
}

// lastRound does the work of Backup.Finish, and reports whether it has succeeded in time.
func (s *sim) lastRound(r *simRegistry) bool {
	if r.changing {
		return false
	}
	s.logf("%s asks for a last round", r)
	request, err := bucket.RequestLastRound(s.t.Context(), r.clients)
	require.NoError(s.t, err)
	changes := len(r.log) - 1
	for range 5 * time.Second / simTick {
		s.runFor(r, simTick)
		status := s.status(r)
		done, err := status.AnswersStop(request)
		if done && err == nil && !s.covers(status, changes) {
			s.failf("the stop of %s returns with an earlier claim", r)
		}
		if done {
			return err == nil
		}
	}
	return false
}

// requireBackedUpWithin fails unless all changes so far can be restored after the given time.
func (s *sim) requireBackedUpWithin(r *simRegistry, d time.Duration) {
	changes := len(r.log) - 1
	s.runFor(r, d)
	if status := s.status(r); !s.covers(status, changes) {
		s.failf("after %v, the backup of %s lacks a change: %s %v", d, r, status.State, status.Advice())
	}
}

// checkSchedule checks that a healthy registry has one leader, which backs up a change by itself.
func (s *sim) checkSchedule(r *simRegistry) {
	for i := range r.processes {
		s.restart(r, i)
	}
	s.requireBackedUpWithin(r, 30*time.Second)
	if r.processes[0].Leads() == r.processes[1].Leads() {
		s.failf("%s does not have exactly one leader", r)
	}
	s.push(r, simRepositories[1], pick(s, s.images), simTags[1])
	if !s.lastRound(r) {
		s.failf("the last round of %s does not succeed", r)
	}
	for i := range r.processes {
		s.restart(r, i)
	}
}

func (c scenario) isolatedPushes() {
	c.runFor(c.r, 3*time.Second)
	for _, im := range c.images {
		c.push(c.r, simRepositories[0], im, simTags[0])
		c.requireBackedUpWithin(c.r, 3*time.Second)
		c.runFor(c.r, 2*time.Second)
	}
	c.deleteImage(c.r, simRepositories[0], c.images[1].Digest)
	c.requireBackedUpWithin(c.r, 3*time.Second)
}

// slowPush lets a scan run between the list entry of a tag and its record.
func (c scenario) slowPush() {
	c.syncImage()
	c.runFor(c.r, 5*time.Second)
	slow := c.openStore(hookedStore{Store: c.r.MemStore, write: func() { c.runFor(c.r, time.Second) }})
	imagestest.Put(c.t, slow, simRepositories[0], c.images[0].content, simTags[1:]...)
	c.r.log = append(c.r.log, c.read(c.r.clients))
	c.requireBackedUpWithin(c.r, 3*time.Second)
}

func (c scenario) constantLoad() {
	const seconds = 100
	var changes []int
	for i := range seconds {
		c.push(c.r, simRepositories[0], c.images[i%6], simTags[0])
		changes = append(changes, len(c.r.log)-1)
		c.runFor(c.r, time.Second)
		if i >= 25 && !c.covers(c.status(c.r), changes[i-25]) {
			c.failf("under constant load, the backup lags by more than 25 seconds")
		}
	}
	if len(c.snapshots) > 1+10+seconds/20 {
		c.failf("%d seconds of constant load publish %d snapshots", seconds, len(c.snapshots))
	}
	if !c.lastRound(c.r) {
		c.failf("a stop waits for the spacing of the rounds")
	}
}

// stopDuringUploads stops while a checkpoint from before the last push waits for its uploads.
func (c scenario) stopDuringUploads() {
	c.push(c.r, simRepositories[0], c.images[0], simTags[0])
	c.round(c.r, c.p, true)
	for c.p.Upload(c.begin("upload", c.p), false) || c.p.Upload(c.begin("upload", c.p), true) {
	}
	c.push(c.r, simRepositories[0], c.images[2], simTags[1])
	request, err := bucket.RequestLastRound(c.t.Context(), c.r.clients)
	require.NoError(c.t, err)
	if done, _ := c.round(c.r, c.p, true).AnswersStop(request); done {
		c.failf("a stop returns before the last push is uploaded")
	}
	done, err := c.work(c.r, c.p).AnswersStop(request)
	require.True(c.t, done)
	require.NoError(c.t, err)
}

// leaderPauses pauses a leader whose clock is ahead by the given time until another process leads.
func (c scenario) leaderPauses(ahead time.Duration) {
	first, second := c.r.processes[0], c.r.processes[1]
	step := func(both bool) {
		c.advance(simTick)
		if both {
			c.r.skew = ahead
			c.tick(c.r, first)
			c.r.skew = 0
		}
		c.tick(c.r, second)
	}
	for range time.Minute / simTick {
		step(true)
		if second.Leads() {
			c.failf("a process takes the lease of a working leader")
		}
	}
	for range 30 * time.Second / simTick {
		step(false)
	}
	if !second.Leads() {
		c.failf("nobody takes the lease of a paused leader")
	}
	c.advance(simTick)
	c.tick(c.r, first)
	if first.Leads() {
		c.failf("a leader continues after it has lost its lease")
	}
}

func (c scenario) pullsWaitForTheStop() {
	im := c.images[0]
	c.push(c.r, "app", im, simTags[0])
	c.runFor(c.r, 5*time.Second)
	before := len(c.snapshots)
	require.NoError(c.t, c.r.clients.MarkPulled(c.t.Context(), "app", im.Digest))
	c.runFor(c.r, time.Minute)
	c.check(len(c.snapshots) == before, "a pull starts a snapshot")
	c.check(c.lastRound(c.r), "the last round fails")
	c.check(!c.lastPull(c.drill(""), im).IsZero(), "a stop leaves out the last pulls")
}
