// Package longtest keeps "go test ./..." quick. A long test takes more than about a quarter of a
// second of CPU time, and runs in full only if the environment has ELLIPTICS_TEST_LONG=1. With the
// value "sample", which CI uses, the long tests run with fewer seeds and repetitions.
//
// Use this package directly in a test function, because tools/test-long.sh searches for it there.
// A test that is slow to compile or link needs the build tag "full"; see docs/testing.md.
package longtest

import (
	"os"
	"testing"
)

const variable = "ELLIPTICS_TEST_LONG"

func isFull() bool   { return os.Getenv(variable) == "1" }
func isSample() bool { return os.Getenv(variable) == "sample" }

// Skip skips a test unless long tests are enabled.
func Skip(t *testing.T) {
	t.Helper()
	if !isSample() {
		SkipRepetition(t)
	}
}

// SkipRepetition is like Skip, but also skips the test in a sample. It is for a slow test that
// repeats the scenario of another test on further input.
func SkipRepetition(t *testing.T) {
	t.Helper()
	if !isFull() {
		t.Skip("this test is long; set ELLIPTICS_TEST_LONG=1 to run it")
	}
}

// SkipConcurrent is like Skip, for a test whose goroutines compete. The value "concurrent" of the
// variable enables only these long tests, so that the race detector spends its time on them.
func SkipConcurrent(t *testing.T) {
	t.Helper()
	if os.Getenv(variable) != "concurrent" {
		Skip(t)
	}
}

// Seeds returns how many seeds a simulation should play: n in a full run, a third of them in a
// sample, and one in the quick tests.
func Seeds(n int) int {
	if isSample() {
		return (n + 2) / 3
	}
	return Repetitions(1, n)
}

// Repetitions returns how many days or trials a test should play: all in a full run, or else few.
func Repetitions(few, all int) int {
	if isFull() {
		return all
	}
	return few
}
