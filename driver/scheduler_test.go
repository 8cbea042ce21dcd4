//go:build full

package driver_test

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// scheduler lets the requests of several processes reach the groups one at a time. It stalls a
// process for any number of the others' requests, preferably just before it writes a record.
type scheduler struct {
	random *rand.Rand
	actors []*actor
}

// actor is a process whose reads and writes wait for the scheduler.
type actor struct {
	*process
	stalls float64 // the probability of a stall before the write of a record

	gate    sync.Mutex // guards the following fields
	waiting []*call
	isDone  bool
}

type call struct {
	group   uint32
	key     string
	isWrite bool
	proceed chan struct{}
}

func (a *actor) await(group uint32, key string, isWrite bool) {
	c := &call{group, key, isWrite, make(chan struct{})}
	a.gate.Lock()
	a.waiting = append(a.waiting, c)
	a.gate.Unlock()
	<-c.proceed
}

func (a *actor) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	a.await(group, key, false)
	return a.process.Read(ctx, group, key, offset, size)
}

// Write takes effect even if its sender has given up.
func (a *actor) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	a.await(group, key, true)
	return a.process.Write(context.WithoutCancel(ctx), group, key, w)
}

// start adds a process, which begins when the scheduler runs.
func (s *scheduler) start(p *process, f func(kv.Store)) {
	a := &actor{process: p, stalls: pick(s.random, []float64{0, 0.05, 0.2, 0.5}) / float64(len(p.Groups()))}
	s.actors = append(s.actors, a)
	go func() {
		f(a)
		a.gate.Lock()
		defer a.gate.Unlock()
		a.isDone = true
	}()
}

// run returns when all processes have ended.
func (s *scheduler) run() {
	for len(s.actors) > 0 {
		a := pick(s.random, s.actors)
		if hasEnded := s.advance(a); hasEnded {
			s.actors = slices.DeleteFunc(s.actors, func(other *actor) bool { return other == a })
		}
	}
}

// advance runs a process until it stalls or ends.
func (s *scheduler) advance(a *actor) (hasEnded bool) {
	for {
		synctest.Wait()
		a.gate.Lock()
		waiting, isDone := slices.Clone(a.waiting), a.isDone
		a.gate.Unlock()
		if len(waiting) == 0 {
			if isDone {
				return true
			}
			time.Sleep(time.Millisecond) // The process waits for a timer.
			continue
		}
		slices.SortStableFunc(waiting, func(a, b *call) int { return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.group, b.group)) })
		next := pick(s.random, waiting)
		stalls := a.stalls / 50
		if next.isWrite && strings.HasPrefix(next.key, "file:") && !strings.Contains(next.key, "/_uploads/") {
			stalls = a.stalls
		}
		if s.random.Float64() < stalls {
			return false
		}
		a.gate.Lock()
		a.waiting = slices.DeleteFunc(a.waiting, func(c *call) bool { return c == next })
		a.gate.Unlock()
		close(next.proceed)
	}
}
