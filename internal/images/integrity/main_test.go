package integrity_test

import (
	"os"
	"runtime/debug"
	"testing"
)

// The tests create much garbage and keep little, so Go's garbage collector can
// run less often.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}
