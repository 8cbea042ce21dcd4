package backend

import (
	"os"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

func TestMain(m *testing.M) {
	fsync.SkipInTests()
	engine.LimitReserveInTests()
	os.Exit(m.Run())
}
