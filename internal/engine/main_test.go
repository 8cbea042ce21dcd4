package engine

import (
	"os"
	"runtime/debug"
	"testing"
)

// TestMain makes Go's garbage collector run less often, because the tests allocate a lot of short-lived memory.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}
