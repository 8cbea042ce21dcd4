package kvtest

import (
	"flag"
	"fmt"
	"strings"
	"testing"
)

// A Play runs a simulation with one seed, and with trace as its Sim.Trace. It returns the finished
// Sim, and the first violation or "".
type Play func(t *testing.T, seed uint64, trace func(string, ...any)) (sim *Sim, violation string)

// Seeds is a range of seeds.
type Seeds struct {
	First, Runs uint64

	tracing bool
	prefix  string // of the flags
}

// SeedFlags defines the flags PREFIX.seed, PREFIX.runs, and PREFIX.trace, with the given defaults.
func SeedFlags(prefix string, s Seeds) *Seeds {
	s.prefix = prefix
	flag.Uint64Var(&s.First, prefix+".seed", s.First, "the first seed to play")
	flag.Uint64Var(&s.Runs, prefix+".runs", s.Runs, "how many seeds to play; a tenth with -short")
	flag.BoolVar(&s.tracing, prefix+".trace", false, "print every step")
	return &s
}

// Check plays the seeds that SeedFlags has returned, or a tenth of them with -short. Each violation
// fails the test.
func (s Seeds) Check(t *testing.T, play Play) {
	t.Helper()
	UseOneThread(t)
	if testing.Short() {
		s.Runs = max(s.Runs/10, 1)
	}
	var trace func(string, ...any)
	if s.tracing {
		trace = t.Logf
	}
	steps := 0
	for seed := s.First; seed < s.First+s.Runs; seed++ {
		sim, violation := play(t, seed, trace)
		if violation != "" {
			flags := fmt.Sprintf("-%[1]s.runs=1 -%[1]s.trace -%[1]s.seed=%d", s.prefix, seed)
			t.Errorf("seed %d (again, in this package: ELLIPTICS_TEST_LONG=1 go test -run '%s$' %s): %s", seed, t.Name(), flags, violation)
		}
		steps += sim.Steps
	}
	t.Logf("%d runs, %d steps", s.Runs, steps)
}

// FindBug plays a simulation with a planted bug, and fails the test unless one of the seeds ends in
// a violation.
func FindBug(t *testing.T, s Seeds, play Play) {
	t.Helper()
	for seed := s.First; seed < s.First+s.Runs; seed++ {
		if sim, violation := play(t, seed, nil); violation != "" {
			summary, _, _ := strings.Cut(violation, "\n")
			t.Logf("seed %d, %d steps: %s", seed, sim.Steps, summary)
			return
		}
	}
	t.Error("the simulation does not find the planted bug")
}
