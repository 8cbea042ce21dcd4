package engine

import (
	"os"
	"runtime/debug"
	"testing"
)

// The tests create much garbage and keep little, so the garbage collector can
// run less often.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}
