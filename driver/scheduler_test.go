//go:build full

package driver_test

import (
	"cmp"
	"context"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// scheduler lets the requests of several processes reach the groups one at a time. It stalls a
// process for any number of the others' requests.
type scheduler struct {
	random *rand.Rand
	actors []*actor
}

// actor is a process whose reads and writes wait for the scheduler.
type actor struct {
	*process

	gate    sync.Mutex // guards the following fields
	waiting []*call
	isDone  bool
}

type call struct {
	group   uint32
	name    string // "read KEY" or "write KEY"
	proceed chan struct{}
}

func (a *actor) await(group uint32, name string) {
	c := &call{group, name, make(chan struct{})}
	a.gate.Lock()
	a.waiting = append(a.waiting, c)
	a.gate.Unlock()
	<-c.proceed
}

func (a *actor) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	a.await(group, "read "+key)
	return a.process.Read(ctx, group, key, offset, size)
}

// Write takes effect even if its sender has given up.
func (a *actor) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	a.await(group, "write "+key)
	return a.process.Write(context.WithoutCancel(ctx), group, key, w)
}

// start adds a process, which begins when the scheduler advances it.
func (s *scheduler) start(p *process, f func(kv.Store)) *actor {
	a := &actor{process: p}
	s.actors = append(s.actors, a)
	go func() {
		f(a)
		a.gate.Lock()
		defer a.gate.Unlock()
		a.isDone = true
	}()
	return a
}

// turningPoints are the requests before which a stall matters most.
var turningPoints = []*regexp.Regexp{
	beforeRevision, beforeRevision, beforeTag, beforeListingRevisions,
	regexp.MustCompile(`^write file:.*/blobs/`), regexp.MustCompile(`^write file:.*/_layers/`), regexp.MustCompile(`^write file:.*/v2/(blobs|.*/link$)`),
}

var (
	beforeRevision         = regexp.MustCompile(`^write file:.*/revisions/`)
	beforeTag              = regexp.MustCompile(`^write file:.*/current/link$`)
	beforeListingRevisions = regexp.MustCompile(`^read dir:.*/revisions$`)
)

// run advances the processes in random order until all have ended.
func (s *scheduler) run() {
	points := make(map[*actor]*regexp.Regexp)
	for _, a := range s.actors {
		points[a] = pick(s.random, turningPoints)
	}
	for len(s.actors) > 0 {
		a := pick(s.random, s.actors)
		odds := pick(s.random, []int{1, 2, 8, 1000}) * len(a.Groups())
		s.advance(a, func(waiting []*call) *call {
			next := pick(s.random, waiting)
			if s.random.IntN(1000) == 0 || (points[a].MatchString(next.name) && s.random.IntN(odds) == 0) {
				return nil
			}
			return next
		})
	}
}

// stall advances a process until it waits only for matching requests, and reports whether it does.
func (s *scheduler) stall(a *actor, at *regexp.Regexp) bool {
	s.advance(a, func(waiting []*call) *call {
		if i := slices.IndexFunc(waiting, func(c *call) bool { return !at.MatchString(c.name) }); i >= 0 {
			return waiting[i]
		}
		return nil
	})
	return slices.Contains(s.actors, a)
}

// finish advances processes to their ends, one after the other.
func (s *scheduler) finish(actors ...*actor) {
	for _, a := range actors {
		s.advance(a, func(waiting []*call) *call { return waiting[0] })
	}
}

// advance runs a process until it ends, or choose returns nil.
func (s *scheduler) advance(a *actor, choose func(waiting []*call) *call) {
	for {
		synctest.Wait()
		a.gate.Lock()
		waiting, isDone := slices.Clone(a.waiting), a.isDone
		a.gate.Unlock()
		switch {
		case len(waiting) == 0 && isDone:
			s.actors = slices.DeleteFunc(s.actors, func(other *actor) bool { return other == a })
			return
		case len(waiting) == 0:
			time.Sleep(time.Millisecond) // The process waits for a timer.
			continue
		}
		slices.SortStableFunc(waiting, func(a, b *call) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.group, b.group)) })
		next := choose(waiting)
		if next == nil {
			return
		}
		a.gate.Lock()
		a.waiting = slices.DeleteFunc(a.waiting, func(c *call) bool { return c == next })
		a.gate.Unlock()
		close(next.proceed)
	}
}
