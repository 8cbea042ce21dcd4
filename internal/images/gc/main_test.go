package gc_test

import (
	"os"
	"runtime/debug"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// The tests create much garbage and keep little, so Go's garbage collector can run less often.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	engine.LimitReserveInTests()
	kvtest.UseLargeStacks()
	imagestest.StartEpochNow()
	os.Exit(m.Run())
}
