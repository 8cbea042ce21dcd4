package kvtest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

// Sim is a deterministic simulation of groups. Every request waits until a seeded scheduler
// executes, loses, delays, or duplicates it. A Sim runs in a testing/synctest bubble: a step begins
// when all goroutines are blocked, and time advances only when the scheduler allows it.
//
// The test acts as the scheduler. In a loop, it calls RunUntilBlocked, and then takes one action.
// It can process a pending request (Step), wait for a request (Wait), crash a registry (Kill),
// inject a fault into a group (Disturb), start an operation, or sleep.
type Sim struct {
	// Rand is the only source of randomness. Only the scheduler may use it.
	Rand   *rand.Rand
	Faults Faults
	Groups []*Group
	// Priority holds the scheduling priority of each sender of requests. The index is the ID that
	// was passed to WithUser or Client. Step picks a pending request of the sender with the highest
	// priority, and occasionally gives a sender a new random priority. If Priority is nil, Step
	// picks a request at random.
	Priority []int
	Steps    int                              // the number of calls of Step so far
	Trace    func(format string, args ...any) // if not nil, receives a line for each step
	Hash     uint64                           // a hash of all scheduling decisions; comparable only within a process
	FellBack bool                             // true once any group has been rolled back to an earlier state

	mu      sync.Mutex
	arrived []*request
	pending []*request
	number  int
	late    []*request            // requests that their clients have abandoned, but that may still be executed
	turns   map[int]chan struct{} // one channel for each sender that is blocked in WaitTurn; closed to wake the sender
	wake    chan struct{}
	noting  sync.Mutex
}

// Faults holds the probabilities of the faults that a Sim injects.
type Faults struct {
	// These are the probabilities that a request is lost, that its reply is lost, that it is
	// executed after its client has timed out, and that it is executed twice.
	Lost, Unanswered, Late, Twice float64
	// Down is the probability that a call of Disturb changes a group's state.
	Down float64
	// Crash is the probability that a registry crashes, and Pass is the probability that time
	// advances. Sim itself ignores both fields; they are for the test's scheduler loop.
	Crash, Pass float64
	// Bad is the index of the only faulty group. Requests to that group may be lost, late, or
	// duplicated, and the group itself may lose keys, be rolled back, or be corrupted. If Bad is
	// negative, the requests to all groups can fail, but no group loses data.
	Bad int
}

// RandomFaults chooses a number of groups, and the faults to inject into them.
func RandomFaults(rng *rand.Rand) (groups int, f Faults) {
	groups = []int{1, 2, 3, 3, 3}[rng.IntN(5)]
	f = Faults{Bad: -1}
	switch rng.IntN(4) {
	case 0: // no faults, only concurrency
		f.Pass = 0.01
	case 1, 2:
		f.Lost, f.Unanswered, f.Late, f.Twice = 0.02, 0.02, 0.02, 0.03
		f.Crash, f.Down, f.Pass = 0.003, 0.01, 0.02
	case 3:
		f.Twice, f.Pass = 0.01, 0.02
		f.Crash = 0.003
		if groups == 3 {
			f.Bad = rng.IntN(groups)
			f.Lost, f.Unanswered, f.Late = 0.2, 0.1, 0.1
			f.Down = 0.03
		}
	}
	return groups, f
}

// Group is one simulated group.
type Group struct {
	ID     uint32
	Values Values
	Down   bool
	old    Values // an earlier state that the group may be rolled back to
}

type request struct {
	client *Client
	who    int // the sender's index in Sim.Priority
	number int // the sequence number, in order of arrival
	group  int
	op     string
	key    string
	data   []byte // the payload of a write
	detail string // a description for the trace
	run    func(m Values) error
	read   bool
	done   chan error
	err    error // the result of the request; only the client's goroutine may access it
}

var (
	// ErrKilled is returned by the requests of a killed registry.
	ErrKilled   = errors.New("the registry was killed")
	errLost     = errors.New("connection reset")
	errTimedOut = errors.New("no answer in time")
)

// Timeout is how long a client waits for an answer.
const Timeout = 5 * time.Second

// NewSim returns a simulation with the given number of empty groups, whose IDs are 1, 2, and so on.
func NewSim(seed uint64, groups int, f Faults) *Sim {
	s := &Sim{Rand: rand.New(rand.NewPCG(seed, 2)), Faults: f, turns: make(map[int]chan struct{}), wake: make(chan struct{}, 1)}
	for i := range groups {
		s.Groups = append(s.Groups, &Group{ID: uint32(i + 1), Values: make(Values)})
	}
	return s
}

// UseOneThread runs the rest of a test on one thread. The test must not be parallel. A simulation
// takes one step at a time, so a second thread would mostly be woken only to go back to sleep.
func UseOneThread(t testing.TB) {
	before := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
}

// Logf adds a line to the trace (Sim.Trace), and includes the line in the hash of the run
// (Sim.Hash).
func (s *Sim) Logf(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	note(s, line, func() string { return line })
}

var hashSeed = maphash.MakeSeed()

// note includes an event in the hash of the run (Sim.Hash), and adds its description to the trace.
// It calls describe only if Sim.Trace is set, because formatting a step costs more than executing
// it.
func note[E comparable](s *Sim, event E, describe func() string) {
	s.noting.Lock()
	defer s.noting.Unlock()
	s.Hash = maphash.Comparable(hashSeed, [2]uint64{s.Hash, maphash.Comparable(hashSeed, event)})
	if s.Trace != nil {
		s.Trace("%5d %s", s.Steps, describe())
	}
}

// Chance returns true with probability p.
func (s *Sim) Chance(p float64) bool { return p > 0 && s.Rand.Float64() < p }

// Signal makes a blocked call of Wait return. Every goroutine that the scheduler starts calls
// Signal when it exits.
func (s *Sim) Signal() { loop.Wake(s.wake) }

// RunUntilBlocked waits until all goroutines are blocked. It reports whether any request is
// pending.
func (s *Sim) RunUntilBlocked() bool {
	synctest.Wait()
	for s.giveTurn() {
		synctest.Wait()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Goroutines that woke at the same time send their requests in an unpredictable order. Sort
	// their requests, so that only the seed determines the schedule.
	slices.SortStableFunc(s.arrived, (*request).compare)
	for _, r := range s.arrived {
		s.number++
		r.number = s.number
	}
	s.sortLate()
	s.pending = append(s.pending, s.arrived...)
	s.arrived = s.arrived[:0]
	return len(s.pending) > 0
}

// giveTurn wakes the sender with the lowest ID among the senders that are blocked in WaitTurn. It
// reports whether any sender was blocked.
func (s *Sim) giveTurn() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.turns) == 0 {
		return false
	}
	who := slices.Min(slices.Collect(maps.Keys(s.turns)))
	close(s.turns[who])
	delete(s.turns, who)
	return true
}

// sortLate sorts s.late, the requests that their clients have abandoned. Sorting is needed because
// requests that are abandoned at the same time are added in an unpredictable order. The caller must
// hold s.mu.
func (s *Sim) sortLate() {
	slices.SortStableFunc(s.late, func(a, b *request) int { return cmp.Compare(a.number, b.number) })
}

func (r *request) compare(o *request) int {
	switch {
	case r.who != o.who:
		return cmp.Compare(r.who, o.who)
	case r.op != o.op:
		return cmp.Compare(r.op, o.op)
	case r.key != o.key:
		return cmp.Compare(r.key, o.key)
	case r.group != o.group:
		return cmp.Compare(r.group, o.group)
	}
	return bytes.Compare(r.data, o.data)
}

// Wait lets time pass until a request arrives, or Signal is called.
func (s *Sim) Wait() { <-s.wake }

// Step takes one pending request and decides whether to execute, lose, delay, or duplicate it. It
// sends the reply last, because the reply wakes the client, which would otherwise run concurrently
// with the rest of the step.
func (s *Sim) Step() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Steps++
	r := s.choose()
	g := s.Groups[r.group]
	f := s.Faults
	if f.Bad >= 0 && r.group != f.Bad {
		f = Faults{}
	}
	err, what := error(nil), ""
	switch {
	case g.Down:
		err, what = ErrDown, "down"
	case s.Chance(f.Lost):
		err, what = errLost, "lost"
	case s.Chance(f.Late):
		s.late = append(s.late, r)
		err, what = errTimedOut, "late"
	case s.Chance(f.Unanswered):
		_ = r.run(g.Values)
		err, what = errLost, "answer lost"
	default:
		err = r.run(g.Values)
		if !r.read && s.Chance(f.Twice) {
			s.late = append(s.late, r)
		}
	}
	type step struct {
		who, group    int
		op, key, what string
		err           error
	}
	note(s, step{r.who, r.group, r.op, r.key, what, err}, func() string {
		return fmt.Sprintf("%d: %s %s%s in %d: %s", r.who, r.op, r.key, r.detail, g.ID, cmp.Or(what, fmt.Sprint(err)))
	})
	if len(s.late) > 0 && s.Chance(0.1) {
		s.runLate(s.Rand.IntN(len(s.late)))
	}
	r.answer(err)
}

func (r *request) answer(err error) { r.done <- err }

// choose removes one of the pending requests and returns it.
func (s *Sim) choose() *request {
	at := s.Rand.IntN(len(s.pending))
	if s.Priority != nil {
		if s.Chance(0.03) {
			s.Priority[s.Rand.IntN(len(s.Priority))] = s.Rand.IntN(100)
		}
		for i, r := range s.pending {
			if s.Priority[r.who] > s.Priority[s.pending[at].who] {
				at = i
			}
		}
	}
	r := s.pending[at]
	s.pending = slices.Delete(s.pending, at, at+1)
	return r
}

func (s *Sim) runLate(i int) {
	r := s.late[i]
	s.late = slices.Delete(s.late, i, i+1)
	if g := s.Groups[r.group]; !g.Down && !r.read {
		err := r.run(g.Values)
		s.Logf("%d: %s %s in %d, late: %v", r.who, r.op, r.key, g.ID, err)
	}
}

// Calm empties the queue of abandoned requests, which could otherwise still be executed at any
// later step. It executes or drops each of these requests at random.
func (s *Sim) Calm() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sortLate()
	for len(s.late) > 0 {
		i := s.Rand.IntN(len(s.late))
		if s.Chance(0.5) {
			s.runLate(i)
		} else {
			s.late = slices.Delete(s.late, i, i+1)
		}
	}
}

// Disturb takes a random group down or brings it back up. If Faults.Bad selects a group, Disturb
// affects only that group, and may damage its data instead. Each call acts only with the
// probability Faults.Down.
func (s *Sim) Disturb() {
	if !s.Chance(s.Faults.Down) {
		return
	}
	g := s.Groups[s.Rand.IntN(len(s.Groups))]
	if s.Faults.Bad >= 0 {
		g = s.Groups[s.Faults.Bad]
		s.spoil(g)
		return
	}
	down := 0
	for _, o := range s.Groups {
		if o.Down {
			down++
		}
	}
	switch {
	case g.Down:
		g.Down = false
		s.Logf("group %d is back", g.ID)
	case down < (len(s.Groups)-1)/2 || s.Chance(0.1):
		g.Down = true
		s.Logf("group %d is down", g.ID)
	}
}

// spoil injects a random fault into the faulty group (Faults.Bad). The group may go down or come
// back up, lose keys, be rolled back, or have a bit flipped. The store must tolerate each of these
// faults in a minority of the groups.
func (s *Sim) spoil(g *Group) {
	keys := make([]string, 0, len(g.Values))
	for k := range g.Values {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	switch s.Rand.IntN(5) {
	case 0, 1:
		g.Down = !g.Down
		s.Logf("group %d down: %v", g.ID, g.Down)
	case 2:
		s.Logf("group %d loses keys", g.ID)
		for _, k := range keys {
			if s.Chance(0.5) {
				delete(g.Values, k)
			}
		}
	case 3:
		if g.old != nil {
			s.Logf("group %d falls back", g.ID)
			g.Values, g.old = g.old, nil
			s.FellBack = true
			return
		}
		g.old = make(Values)
		for k, v := range g.Values {
			g.old[k] = v
		}
	case 4:
		if len(keys) == 0 {
			return
		}
		k := keys[s.Rand.IntN(len(keys))]
		v := g.Values[k]
		v.Data = slices.Clone(v.Data)
		if len(v.Data) > 0 {
			v.Data[s.Rand.IntN(len(v.Data))] ^= 1 << s.Rand.IntN(8)
		}
		g.Values[k] = v
		s.Logf("group %d rots at %s", g.ID, k)
	}
}

// OnlyBad reports whether all pending requests are for the faulty group (Faults.Bad). It always
// returns true if Faults.Bad is negative, which means that requests to any group can fail.
func (s *Sim) OnlyBad() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Faults.Bad < 0 || !slices.ContainsFunc(s.pending, func(r *request) bool { return r.group != s.Faults.Bad })
}

// Locked calls f while holding the lock that serializes the onWrite callbacks that were passed to
// Sim.Client.
func (s *Sim) Locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// Outranked reports whether there is a pending request whose sender has a higher priority than the
// sender with the given ID.
func (s *Sim) Outranked(id int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.pending, func(r *request) bool { return s.Priority[r.who] > s.Priority[id] })
}

// Kill crashes a registry. Its requests return ErrKilled, and are executed later or never.
func (s *Sim) Kill(c *Client) {
	if c.dead {
		return
	}
	s.Logf("registry %d is killed", c.User)
	s.mu.Lock()
	c.dead = true
	var rest []*request
	for _, r := range s.pending {
		if r.client != c {
			rest = append(rest, r)
			continue
		}
		if !r.read && s.Chance(0.5) {
			s.late = append(s.late, r)
		}
		r.answer(ErrKilled)
	}
	s.pending = rest
	s.mu.Unlock()
}
