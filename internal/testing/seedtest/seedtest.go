// Package seedtest gives all models and simulations the flags -seed, -seeds, and -planted. Each
// test has its own defaults, so select one test with -run.
package seedtest

import (
	"flag"
	"fmt"
	"iter"
	"runtime/debug"
	"strings"
	"testing"
)

var (
	first   = flag.Uint64("seed", 0, "the first seed of a model or simulation (default: the test's own)")
	count   = flag.Int("seeds", 0, "the number of seeds of a model or simulation (default: the test's own)")
	planted = flag.Bool("planted", false, "also run the slow searches for planted bugs")
)

func isSet(name string) (set bool) {
	flag.Visit(func(f *flag.Flag) { set = set || f.Name == name })
	return set
}

// First returns the value of -seed, or byDefault without that flag.
func First(byDefault uint64) uint64 {
	if isSet("seed") {
		return *first
	}
	return byDefault
}

// Count returns the value of -seeds, or byDefault without that flag.
func Count(byDefault int) int {
	if isSet("seeds") {
		return *count
	}
	return byDefault
}

// Planted reports whether -planted is set.
func Planted() bool { return *planted }

// IsDefault reports whether a test plays its own seeds. Only those must cover every outcome.
func IsDefault() bool { return !isSet("seed") && !isSet("seeds") }

// Range yields n seeds that begin with start, unless the flags select others. It stops at the first
// seed that fails the test, and prints how to repeat that seed. For parallel seeds, use Run.
func Range(t *testing.T, start uint64, n int) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		failedBefore := t.Failed()
		play := func(seed uint64) bool {
			if failedBefore {
				return yield(seed)
			}
			defer explainFailure(t, seed)
			return yield(seed) && !t.Failed()
		}
		for i := range uint64(Count(n)) {
			if !play(First(start) + i) {
				return
			}
		}
	}
}

// Run plays each of the seeds that Range would yield in a subtest, whose name is the prefix and the
// seed. Each failing subtest prints how to repeat it.
func Run(t *testing.T, prefix string, start uint64, n int, play func(t *testing.T, seed uint64)) {
	for i := range uint64(Count(n)) {
		seed := First(start) + i
		t.Run(fmt.Sprint(prefix, seed), func(t *testing.T) {
			t.Cleanup(func() { explainFailure(t, seed) })
			play(t, seed)
		})
	}
}

func explainFailure(t *testing.T, seed uint64) {
	if !t.Failed() {
		return
	}
	directory := "."
	if info, ok := debug.ReadBuildInfo(); ok {
		directory += strings.TrimSuffix(strings.TrimPrefix(info.Path, info.Main.Path), ".test")
	}
	test, _, _ := strings.Cut(t.Name(), "/")
	t.Logf("to repeat this seed: ELLIPTICS_TEST_LONG=1 go test -tags full %s -run '^%s$' -seed=%d -seeds=1", directory, test, seed)
}
