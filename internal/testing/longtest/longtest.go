// Package longtest keeps "go test ./..." quick. A long test takes more than about a quarter of a
// second of CPU time, and runs in full only if the environment has ELLIPTICS_TEST_LONG=1.
//
// Use this package directly in a test function, because tools/test-long.sh searches for it there.
// A test that is slow to compile or link needs the build tag "full"; see docs/testing.md.
package longtest

import (
	"os"
	"testing"
)

func enabled() bool { return os.Getenv("ELLIPTICS_TEST_LONG") == "1" }

// Skip skips a test unless long tests are enabled.
func Skip(t *testing.T) {
	t.Helper()
	if !enabled() {
		t.Skip("this test is long; set ELLIPTICS_TEST_LONG=1 to run it")
	}
}

// SkipConcurrent is like Skip, for a test whose goroutines compete. The value "concurrent" of the
// variable enables only these long tests, so that the race detector spends its time on them.
func SkipConcurrent(t *testing.T) {
	t.Helper()
	if os.Getenv("ELLIPTICS_TEST_LONG") != "concurrent" {
		Skip(t)
	}
}

// Seeds returns how many seeds a simulation should play: n if long tests are enabled, or else one.
func Seeds(n int) int {
	if enabled() {
		return n
	}
	return 1
}
