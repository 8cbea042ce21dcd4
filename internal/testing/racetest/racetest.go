// Package racetest saves time under the race detector, which the Makefile runs with -short.
package racetest

import "testing"

// SkipSequential skips a test with -short. Use it for slow tests whose goroutines do not compete.
func SkipSequential(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("this test is sequential, so the race detector has nothing to find")
	}
}
