package images_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// model is one run of the deterministic simulation: clients of two registries on simulated groups,
// their history, and the first violation.
type model struct {
	sim        *kvtest.Sim
	rng        *rand.Rand // chooses the clients' requests
	hist       *kvtest.History
	registries []*registry
	users      []*user
	wrong      string // the first violation
	plant      func(s kv.Store) kv.Store
	judge      func() // an optional extra check at the end

	goods    // the objects that clients push
	sessions []*session
	calls    []*call         // all started calls, in order
	judged   []func() string // checks deferred until the history is complete
	working  sync.WaitGroup
	onEnd    []func() error
	opened   int // number of registries started so far
	grace    time.Duration
	reviews  bool    // the registries collect garbage
	garbage  bool    // check for leftover garbage at the end
	passed   int     // number of clock jumps so far
	hours    float64 // probability of advancing time far enough to empty the trash
	audits   bool    // the registries run repairing audits
	sound    bool    // audits must find no problems
	draining bool    // no request may begin, so that time can advance
	rules    *policy.Rules
	// shortJumps lets time advance by less than a grace period, which condemns links early.
	shortJumps bool
	eager      bool // requests use kv.ReadEagerly, as pushes over HTTP do
}

type registry struct {
	client *kvtest.Client
	fs     *store.Records
	store  *images.Store
	skew   time.Duration
}

type user struct {
	id      int
	script  []request
	running *call
}

// call is a running or finished request.
type call struct {
	request
	registry       *registry
	begin          int // logical time in the history
	end            int // 0 while the call is running
	started, ended time.Time
	err            error
	result         any
	floor          int64 // for an upload, the bytes acknowledged before this call
	answer         chan outcome
}

type outcome struct {
	result any
	err    error
}

// unknown reports whether the outcome is unknown: the request may have taken effect already, may
// take effect later, or may never take effect.
func (c *call) unknown() bool { return c.end == 0 || c.err != nil && !refused(c.err) }

// newModel builds the simulation for a seed.
func newModel(seed uint64) *model {
	time.Sleep(30 * time.Minute) // keep the skewed clocks within the same hour
	rng := rand.New(rand.NewPCG(seed, 1))
	groups, f := kvtest.RandomFaults(rng)
	m := &model{
		sim: kvtest.NewSim(seed, groups, f), rng: rng, hist: kvtest.NewHistory(),
		grace: 3 * time.Hour, hours: []float64{0, 0.003, 0.01}[rng.IntN(3)],
	}
	m.reviews = m.hours > 0 && rng.IntN(2) == 0
	if other := rand.New(rand.NewPCG(seed, 3)); other.IntN(6) == 0 {
		m.garbage, m.reviews, m.hours = true, true, 0.02
		m.shortJumps = other.IntN(2) == 0
	}
	m.makeGoods()
	for _, g := range m.sim.Groups { // otherwise 40 days of trash are scanned
		begun := format.Timestamp(1)
		hour := db.HourOf(time.Now())
		cursor := format.Record{State: format.StateLive, Timestamp: begun, Name: db.CollectorCursorKey, Inline: fmt.Appendf(nil, "%d %d", hour, hour)}
		g.Values[db.CollectorCursorKey] = kvtest.Stored{Data: cursor.Encode(), Timestamp: begun, Flags: format.RecordFlags(db.CollectorCursorKey)}
		g.Values[format.CursorKey] = kvtest.Stored{Data: format.EncodeCursor(time.Now().Unix() / 3600), Timestamp: 1}
	}
	users := 2 + rng.IntN(2)
	if rng.IntN(2) == 0 {
		for range users + 2 {
			m.sim.Priority = append(m.sim.Priority, m.sim.Rand.IntN(100))
		}
	}
	for range 2 {
		r := &registry{}
		if rng.IntN(2) == 0 {
			r.skew = time.Duration(rng.IntN(4*60)-2*60) * time.Second
			if m.garbage {
				r.skew *= 2
			}
		}
		m.registries = append(m.registries, r)
	}
	for i := range users {
		m.users = append(m.users, &user{id: i})
	}
	for _, u := range m.users {
		for n := 4 + rng.IntN(6); len(u.script) < n; {
			u.script = append(u.script, m.invent()...)
		}
	}
	m.inventAudits(rand.New(rand.NewPCG(seed, 4)))
	return m
}

// faulty reports whether the run injects any faults.
func (m *model) faulty() bool {
	f := m.sim.Faults
	return f.Lost+f.Unanswered+f.Late+f.Twice+f.Crash+f.Down > 0
}

// open starts a registry, or starts it again.
func (m *model) open(i int) {
	r := m.registries[i]
	if r.fs != nil {
		m.sim.Kill(r.client)
		m.onEnd = append(m.onEnd, r.fs.Close)
	}
	m.opened++
	r.client = m.sim.Client(len(m.users)+i, nil)
	var groups kv.Store = r.client
	if m.plant != nil {
		groups = m.plant(groups)
	}
	skew := r.skew
	now := func() time.Time { return time.Now().Add(skew) }
	fs, err := store.New(groups, store.Options{
		ChunkSize: format.InlineLimit, Logger: slog.New(slog.DiscardHandler),
		Now: now, Clock: format.NewClockOf(now, m.opened%(format.Tags/format.Stamps)),
	})
	if err == nil {
		r.fs = fs
		r.store, err = images.New(fs, db.Options{Grace: m.grace, Now: now, Rules: m.rules})
	}
	if err != nil {
		panic(err)
	}
}

// run executes every client's script to completion.
func (m *model) run() {
	for i := range m.registries {
		m.open(i)
	}
	m.stock()
	s := m.sim
	for m.wrong == "" {
		waiting := m.settle()
		var idle []*user
		working := false
		for _, u := range m.users {
			if u.running == nil && len(u.script) > 0 {
				idle = append(idle, u)
			}
			working = working || u.running != nil
		}
		if !working && m.draining {
			m.draining = false
			m.passHours()
			continue
		}
		if !working && len(idle) == 0 {
			return
		}
		if len(idle) > 0 && !m.draining && (!waiting || m.starts(idle)) {
			u := idle[s.Rand.IntN(len(idle))]
			q := u.script[0]
			u.script = u.script[1:]
			m.start(u, &call{request: q, registry: m.registries[s.Rand.IntN(len(m.registries))]})
			continue
		}
		if s.Chance(s.Faults.Crash) {
			m.crash(s.Rand.IntN(len(m.registries)))
			continue
		}
		s.Disturb()
		if m.passed < 6 && s.Chance(m.hours) {
			m.draining = true
		}
		if s.Chance(s.Faults.Pass) && s.OnlyBad() {
			s.Logf("time passes")
			lengths := []time.Duration{time.Millisecond, 200 * time.Millisecond, 3 * time.Second, 7 * time.Second}
			if !m.faulty() { // clients do not time out
				lengths = lengths[:2]
				if slices.ContainsFunc(m.users, func(u *user) bool { return u.running != nil && time.Since(u.running.started) > kvtest.Timeout/2 }) {
					lengths = lengths[:1]
				}
			}
			time.Sleep(lengths[s.Rand.IntN(len(lengths))])
			continue
		}
		if waiting {
			s.Step()
		} else {
			s.Wait()
		}
		if s.Steps > 50_000 {
			m.fail("no end after %d steps", s.Steps)
		}
	}
}

// stock pushes the initial images, before faults are enabled.
func (m *model) stock() {
	faults := m.sim.Faults
	m.sim.Faults = kvtest.Faults{Bad: -1}
	for _, q := range m.stocked {
		m.only(q)
	}
	m.drain()
	m.sim.Faults = faults
}

// starts decides whether an idle client begins a new request while other clients are still waiting
// for replies.
func (m *model) starts(idle []*user) bool {
	s := m.sim
	if s.Priority == nil {
		return s.Chance(0.2)
	}
	for _, u := range idle {
		if !s.Outranked(u.id) {
			return true
		}
	}
	return s.Chance(0.01)
}

func (m *model) start(u *user, c *call) {
	c.begin, c.started = m.hist.Now(), time.Now()
	c.answer = make(chan outcome, 1)
	if s := c.session; s != nil {
		c.floor = s.acked
		s.finishing = s.finishing || c.kind == finishUpload
		s.cancelled = s.cancelled || c.kind == cancelUpload
	}
	u.running = c
	m.calls = append(m.calls, c)
	m.sim.Logf("user %d: %s begins at registry %d", u.id, c.request, c.registry.client.User)
	ctx := kvtest.WithUser(context.Background(), u.id)
	if m.eager {
		ctx = kv.ReadEagerly(ctx)
	}
	store, fs := c.registry.store, c.registry.fs
	m.working.Go(func() {
		result, err := c.kind.do(ctx, m, store, fs, c)
		c.answer <- outcome{result, err}
		m.sim.Signal()
	})
}

// settle waits until every client is blocked, and records the finished requests in the history.
func (m *model) settle() (waiting bool) {
	waiting = m.sim.RunUntilBlocked()
	for _, u := range m.users {
		if u.running == nil {
			continue
		}
		select {
		case a := <-u.running.answer:
			m.end(u, a)
		default:
		}
	}
	return waiting
}

func (m *model) end(u *user, a outcome) {
	c := u.running
	u.running = nil
	c.end, c.ended, c.err, c.result = m.hist.Now(), time.Now(), a.err, a.result
	how := "done"
	switch {
	case c.unknown(): // which of several errors arrives first is nondeterministic
		how = "fails"
		if m.sim.Trace != nil {
			m.sim.Trace("%v", c.err)
		}
	case a.err != nil:
		how = a.err.Error()
	}
	m.sim.Logf("user %d: %s: %s", u.id, c.request, how)
	if c.unknown() {
		switch {
		case c.must || !m.faulty():
			m.fail("%s fails although nothing is wrong: %v", c.request, c.err)
		case errors.Is(c.err, db.ErrConflict), errors.Is(c.err, kv.ErrStale):
			m.fail("%s fails because another request was faster: %v", c.request, c.err)
		case errors.Is(c.err, kv.ErrCorrupt) && m.sim.Faults.Bad < 0:
			m.fail("%s: %v", c.request, c.err)
		}
	}
	c.kind.enter(m, c)
}

// crash kills a registry between any two requests, and starts it again.
func (m *model) crash(i int) {
	r := m.registries[i]
	m.sim.Kill(r.client)
	for _, u := range m.users {
		if u.running != nil && u.running.registry == r {
			m.end(u, outcome{err: kvtest.ErrKilled})
		}
	}
	m.open(i)
}

// passHours advances time while all clients are idle. It advances past the grace period of the
// trash, and sometimes also past the grace period of garbage collection.
func (m *model) passHours() {
	s := m.sim
	m.passed++
	time.Sleep(2 * kvtest.Timeout) // let all requests finish, so that none is delayed by hours
	m.settle()
	s.Calm()
	d := 3 * time.Hour
	if s.Chance(0.5) {
		d = 5 * time.Hour
	}
	if m.shortJumps {
		d = d * 2 / 5
	}
	s.Logf("%s pass", d)
	time.Sleep(d)
	for _, u := range m.users {
		if s.Chance(0.5) {
			u.script = append([]request{{kind: emptyTrash}}, u.script...)
		}
		if m.reviews && s.Chance(0.7) {
			u.script = append([]request{{kind: review}}, u.script...)
		}
		if m.audits && u.id == 0 {
			u.script = append([]request{{kind: auditAll}}, u.script...)
		}
	}
}

func (m *model) fail(format string, args ...any) {
	if m.wrong == "" {
		m.wrong = fmt.Sprintf(format, args...)
		m.sim.Logf("WRONG: %s", m.wrong)
	}
}

// A scenario adapts the random model of a seed to the subject of a test.
type scenario func(m *model, seed uint64)

// anyRequests leaves the model as it is.
func anyRequests(*model, uint64) {}

// simulation plays a scenario, with a planted bug unless bug is nil.
func simulation(prepare scenario, bug func(*mutant) kv.Store) kvtest.Play {
	return func(t *testing.T, seed uint64, trace func(string, ...any)) (*kvtest.Sim, string) {
		var m *model
		cryptotest.SetGlobalRandom(t, seed) // makes content IDs deterministic
		synctest.Test(t, func(*testing.T) {
			m = newModel(seed)
			prepare(m, seed)
			if bug != nil {
				m.plant = func(s kv.Store) kv.Store { return bug(newMutant(m, s)) }
			}
			m.sim.Trace = trace
			m.run()
			if m.wrong == "" {
				m.finish()
			}
			if m.wrong == "" && m.judge != nil {
				m.judge()
			}
			m.close()
		})
		return m.sim, m.wrong
	}
}

var modelSeeds = kvtest.Seeds{First: 1, Runs: 100}

func TestModel(t *testing.T) {
	longtest.Skip(t)
	halfEager := func(m *model, seed uint64) { m.eager = seed%2 == 0 }
	modelSeeds.Check(t, simulation(halfEager, nil))
}

// The same seed must produce the same run, because a failing seed is useful only if it is
// reproducible.
func TestModelIsDeterministic(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	play := simulation(anyRequests, nil)
	for seed := uint64(1); seed <= 20; seed++ {
		var courses [2][]string
		for i := range courses {
			play(t, seed, func(format string, args ...any) {
				if format == "%v" { // errors name the last group to fail, which is nondeterministic
					return
				}
				courses[i] = append(courses[i], timestamps.ReplaceAllString(fmt.Sprintf(format, args...), ""))
			})
		}
		for i, step := range courses[0] {
			if i >= len(courses[1]) || step != courses[1][i] {
				t.Errorf("seed %d took two courses, which part after\n%s\none:\n%s\nthe other:\n%s", seed,
					strings.Join(courses[0][max(i-5, 0):i], "\n"), part(courses[0], i), part(courses[1], i))
				break
			}
		}
	}
}

// timestamps matches the timestamps in a trace. The comparison of traces ignores them, because
// goroutines that are woken by the same step take their timestamps in any order.
var timestamps = regexp.MustCompile(` @\d+`)

// part returns a few of the steps, starting at index i.
func part(steps []string, i int) string {
	return strings.Join(steps[min(i, len(steps)):min(i+5, len(steps))], "\n")
}
