package kvtest

import (
	"flag"
	"strings"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// A Play runs a simulation with one seed, and with trace as its Sim.Trace. It returns the finished
// Sim, and the first violation or "".
type Play func(t *testing.T, seed uint64, trace func(string, ...any)) (sim *Sim, violation string)

// Seeds is a range of seeds.
type Seeds struct{ First, Runs uint64 }

var tracing = flag.Bool("model.trace", false, "print every step of a model")

// Check plays the seeds, or a tenth of them with -short, unless the flags of package seedtest
// select others. A violation fails the test.
func (s Seeds) Check(t *testing.T, play Play) {
	t.Helper()
	UseOneThread(t)
	if testing.Short() {
		s.Runs = max(s.Runs/10, 1)
	}
	var trace func(string, ...any)
	if *tracing {
		trace = t.Logf
	}
	steps := 0
	for seed := range seedtest.Range(t, s.First, int(s.Runs)) {
		sim, violation := play(t, seed, trace)
		if violation != "" {
			t.Errorf("seed %d (-model.trace prints its steps): %s", seed, violation)
		}
		steps += sim.Steps
	}
	t.Logf("%d steps", steps)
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
