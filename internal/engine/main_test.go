package engine

import (
	"os"
	"runtime/debug"
	"testing"
)

// The tests keep little and throw away much, which need not be collected as often.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}
