// Package longtest keeps "go test ./..." quick. A long test takes more than about a quarter of a
// second of CPU time, and runs in full only if the flag -run selects it. "make test-long" runs
// these tests, and "go test -run ." runs all tests.
//
// Use this package directly in a test function, because tools/test-long.sh searches for it there.
package longtest

import (
	"flag"
	"testing"
)

func selected() bool { return flag.Lookup("test.run").Value.String() != "" }

// Skip skips a long test unless -run has selected it.
func Skip(t *testing.T) {
	t.Helper()
	if !selected() {
		t.Skip(`this test is long; select it with -run, or run "make test-long"`)
	}
}

// Seeds returns how many seeds a simulation should play: n if -run has selected it, or else one.
func Seeds(n int) int {
	if selected() {
		return n
	}
	return 1
}
