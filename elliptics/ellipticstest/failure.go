package ellipticstest

import (
	"sync"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// AnyCommand matches every command.
const AnyCommand wire.Command = 0

// Failure is an injected fault.
type Failure struct {
	owner *injector
	fault node.Fault
	match func(wire.Header) bool
	left  int // remaining number of requests to fail; negative means no limit
	hits  int
}

// Hits returns the number of requests that the fault was applied to.
func (f *Failure) Hits() int {
	f.owner.mu.Lock()
	defer f.owner.mu.Unlock()
	return f.hits
}

// Stop disables the fault.
func (f *Failure) Stop() {
	f.owner.mu.Lock()
	defer f.owner.mu.Unlock()
	f.left = 0
}

// injector stores the injected faults of one node, and counts the requests that the node receives.
type injector struct {
	mu       sync.Mutex
	failures []*Failure
	requests map[wire.Command]int
}

func (in *injector) add(n int, f node.Fault, match func(wire.Header) bool) *Failure {
	failure := &Failure{owner: in, fault: f, match: match, left: n}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.failures = append(in.failures, failure)
	return failure
}

func (in *injector) intercept(h wire.Header) node.Fault {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.requests == nil {
		in.requests = make(map[wire.Command]int)
	}
	in.requests[h.Command]++
	for _, f := range in.failures {
		if f.left != 0 && f.match(h) {
			f.left--
			f.hits++
			return f.fault
		}
	}
	return node.Fault{}
}

func (in *injector) count(cmd wire.Command) (n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if cmd != AnyCommand {
		return in.requests[cmd]
	}
	for _, requests := range in.requests {
		n += requests
	}
	return n
}
