package driverfs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// model is one run of the deterministic simulation: clients of several registries on simulated
// groups, their history, and the first violation.
type model struct {
	sim        *kvtest.Sim
	rng        *rand.Rand // chooses the clients' operations
	hist       *kvtest.History
	registries []*registry
	users      []*user
	wrong      string // the first violation
	mutate     func(*mutant) kv.Store

	working  sync.WaitGroup
	values   kvtest.Value
	contents map[format.ContentID]kvtest.Value // by extent
	sessions []*session
	onEnd    []func() error
	listings []listing
	opened   format.Timestamp // number of registries started so far
	uploads  bool             // the run consists mostly of uploads
	compacts bool             // the run has many compactions
	trash    float64          // probability of advancing time far enough to empty the trash
	draining bool             // no operation may begin, so that time can advance
}

type registry struct {
	client *kvtest.Client
	fs     *FS
	skew   time.Duration
}

type user struct {
	id      int
	script  []operation
	running *call
}

// call is a running operation.
type call struct {
	operation
	registry *registry
	begin    int
	result   any
	moved    []kvtest.Value // the contents that a Move has placed
	answer   chan outcome
}

// outcome is the result of an operation.
type outcome struct {
	result any
	err    error
}

// session is an upload.
type session struct {
	path      string
	committed bool // the upload was acknowledged
	contested bool // another user removed it
	failed    bool // a step or its registry failed, so its last write may be unlisted
}

type callKey struct{}

var (
	modelFiles = []string{"/a/x", "/a/y", "/a/d/z", "/b/w"}
	modelDirs  = []string{"/a", "/a/d", "/b"}
)

const uploads = "/u"

// newModel builds the simulation for a seed.
func newModel(seed uint64) *model {
	rng := rand.New(rand.NewPCG(seed, 1))
	groups, f := kvtest.RandomFaults(rng)
	m := &model{
		sim: kvtest.NewSim(seed, groups, f), rng: rng, hist: kvtest.NewHistory(),
		contents: make(map[format.ContentID]kvtest.Value),
		uploads:  rng.IntN(3) == 0,
		compacts: rng.IntN(4) == 0,
		trash:    []float64{0, 0.003, 0.01}[rng.IntN(3)],
	}
	for _, g := range m.sim.Groups { // otherwise 40 days of trash are scanned
		g.Values[format.CursorKey] = kvtest.Stored{Data: format.EncodeCursor(time.Now().Unix() / 3600), Timestamp: 1}
	}
	users := 2 + rng.IntN(2)
	if rng.IntN(2) == 0 {
		for range users + 3 {
			m.sim.Priority = append(m.sim.Priority, m.sim.Rand.IntN(100))
		}
	}
	for range 2 {
		r := &registry{}
		if rng.IntN(2) == 0 {
			r.skew = time.Duration(rng.IntN(4*60)-2*60) * time.Second
		}
		m.registries = append(m.registries, r)
	}
	for i := range users {
		u := &user{id: i}
		for range 3 + rng.IntN(6) {
			u.script = append(u.script, m.invent())
		}
		m.users = append(m.users, u)
	}
	return m
}

// open starts a registry, or starts it again.
func (m *model) open(i int) *registry {
	r := m.registries[i]
	if r.fs != nil {
		m.sim.Kill(r.client)
		m.onEnd = append(m.onEnd, r.fs.store.Close)
	}
	m.opened++
	r.client = m.sim.Client(len(m.users)+i, m.look)
	var groups kv.Store = r.client
	if m.mutate != nil {
		groups = m.mutate(newMutant(m, groups))
	}
	skew := r.skew
	now := func() time.Time { return time.Now().Add(skew) }
	records, err := store.New(minorityTakes{groups}, store.Options{
		ChunkSize: format.InlineLimit, Logger: slog.New(slog.DiscardHandler),
		Now: now, Clock: format.NewClockOf(now, int(m.opened)),
	})
	if err != nil {
		panic(err)
	}
	r.fs = New(records)
	return r
}

// look inspects the writes of a registry, to find out which content a Move has put at its
// destination.
func (m *model) look(ctx context.Context, key string, w kv.Write) {
	if id, ok := strings.CutPrefix(key, "chunk:"); ok {
		b := w.Data[min(1, len(w.Data)-1)] // Only a repair writes header and data as one part.
		mid := string(b[len(b)/2 : len(b)/2+16])
		i := strings.IndexByte(mid, 'v')
		var v kvtest.Value
		fmt.Sscanf(mid[i:i+8], "v%07d", &v)
		var cid format.ContentID
		copy(cid[:], unhex(id[:32]))
		m.contents[cid] = v
		return
	}
	c, _ := ctx.Value(callKey{}).(*call)
	if c == nil || key != format.RecordKey(c.to) {
		return
	}
	if rec, err := format.DecodeRecord(c.to, w.Data[0]); err == nil && rec.State == format.StateLive {
		v := contentOf(rec.Inline)
		if !rec.Content.Empty() {
			v = m.contents[rec.Content.Extents[0].ID]
		}
		if !slices.Contains(c.moved, v) {
			c.moved = append(c.moved, v)
		}
	}
}

// run executes every client's script to completion.
func (m *model) run() {
	for i := range m.registries {
		m.open(i)
	}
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
			m.begin(idle[s.Rand.IntN(len(idle))])
			continue
		}
		if s.Chance(s.Faults.Crash) {
			m.crash(s.Rand.IntN(len(m.registries)))
			continue
		}
		s.Disturb()
		if s.Chance(m.trash) {
			m.draining = true
		}
		if s.Chance(s.Faults.Pass) && s.OnlyBad() {
			s.Logf("time passes")
			time.Sleep([]time.Duration{time.Millisecond, 200 * time.Millisecond, 3 * time.Second, 7 * time.Second}[s.Rand.IntN(4)])
			continue
		}
		if waiting {
			s.Step()
		} else {
			s.Wait()
		}
		if s.Steps > 20_000 {
			m.fail("no end after %d steps", s.Steps)
		}
	}
}

// starts decides whether an idle client begins a new operation while other clients are still
// waiting for replies.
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

func (m *model) begin(u *user) {
	o := u.script[0]
	u.script = u.script[1:]
	c := &call{operation: o, registry: m.registries[m.sim.Rand.IntN(len(m.registries))]}
	m.start(u, c)
}

func (m *model) start(u *user, c *call) {
	c.begin = m.hist.Now()
	c.answer = make(chan outcome, 1)
	u.running = c
	m.sim.Logf("user %d: %s begins at registry %d", u.id, c.operation, c.registry.client.User)
	ctx := context.WithValue(kvtest.WithUser(context.Background(), u.id), callKey{}, c)
	fs := c.registry.fs
	m.working.Go(func() {
		result, err := c.do(ctx, m, fs, c)
		c.answer <- outcome{result, err}
		m.sim.Signal()
	})
}

// end records a finished operation in the history.
func (m *model) end(u *user, c *call, a outcome) {
	err := a.err
	u.running = nil
	how := "done"
	if err != nil {
		how, _, _ = strings.Cut(err.Error(), ";") // omit which group failed last, because that is nondeterministic
	}
	m.sim.Logf("user %d: %s: %s", u.id, c.operation, how)
	for _, s := range m.sessions {
		s.failed = s.failed || m.sim.FellBack
		s.contested = s.contested || m.sim.FellBack
	}
	if errors.Is(err, kv.ErrCorrupt) && m.sim.Faults.Bad < 0 {
		m.fail("%s: %v", c.operation, err)
	}
	c.result = a.result
	c.enter(m, c, err)
}

// settle waits until every client is blocked, and records the operations that have finished.
func (m *model) settle() (waiting bool) {
	waiting = m.sim.RunUntilBlocked()
	for _, u := range m.users {
		if u.running == nil {
			continue
		}
		select {
		case a := <-u.running.answer:
			m.end(u, u.running, a)
		default:
		}
	}
	return waiting
}

// crash kills a registry between any two requests, and starts it again.
func (m *model) crash(i int) {
	r := m.registries[i]
	m.sim.Kill(r.client)
	for _, u := range m.users {
		if u.running != nil && u.running.registry == r {
			m.end(u, u.running, outcome{err: kvtest.ErrKilled})
		}
	}
	for _, s := range m.sessions {
		s.failed = true
	}
	m.open(i)
}

// passHours advances time while all clients are idle. It advances past the grace period of the
// trash, and sometimes also past the lifetime of tombstones.
func (m *model) passHours() {
	s := m.sim
	time.Sleep(2 * kvtest.Timeout) // let all requests finish, so that none is delayed by hours
	synctest.Wait()
	s.Calm()
	d := 3 * time.Hour
	if s.Chance(0.3) {
		d = 30 * time.Hour
	}
	s.Logf("%s pass", d)
	time.Sleep(d)
	for _, u := range m.users {
		if s.Chance(0.5) {
			o := operation{name: "empty trash", do: doEmptyTrash, enter: enterNothing}
			if s.Chance(0.3) {
				o = operation{name: "compact", to: modelDirs[s.Rand.IntN(len(modelDirs))], do: doCompact, enter: enterNothing}
			}
			u.script = append([]operation{o}, u.script...)
		}
	}
}

func (m *model) fail(format string, args ...any) {
	if m.wrong == "" {
		m.wrong = fmt.Sprintf(format, args...)
		m.sim.Logf("WRONG: %s", m.wrong)
	}
}

// close stops all goroutines.
func (m *model) close() {
	s := m.sim
	for _, r := range m.registries {
		if r.client != nil {
			s.Kill(r.client)
		}
	}
	m.working.Wait()
	for _, r := range m.registries {
		if r.fs != nil {
			r.fs.store.Close()
		}
	}
	for _, end := range m.onEnd {
		_ = end()
	}
}

// simulation plays the model, with a planted bug unless bug is nil.
func simulation(bug func(*mutant) kv.Store) kvtest.Play {
	return func(t *testing.T, seed uint64, trace func(string, ...any)) (*kvtest.Sim, string) {
		var m *model
		cryptotest.SetGlobalRandom(t, seed) // makes content IDs deterministic
		synctest.Test(t, func(t *testing.T) {
			m = newModel(seed)
			m.mutate = bug
			m.sim.Trace = trace
			m.run()
			if m.wrong == "" {
				m.finish()
			}
			m.close()
		})
		return m.sim, m.wrong
	}
}

var modelSeeds = kvtest.Seeds{First: 1, Runs: 200}

func TestModel(t *testing.T) {
	longtest.Skip(t)
	modelSeeds.Check(t, simulation(nil))
}

// The same seed must produce the same run, because a failing seed is useful only if it is
// reproducible.
func TestModelIsDeterministic(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	play := simulation(nil)
	for seed := uint64(1); seed <= 40; seed++ {
		first, _ := play(t, seed, nil)
		second, _ := play(t, seed, nil)
		if first.Hash != second.Hash {
			t.Errorf("seed %d took two courses", seed)
		}
	}
}
