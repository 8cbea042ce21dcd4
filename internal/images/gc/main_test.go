package gc_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestMain(m *testing.M) {
	engine.LimitReserveInTests()
	imagestest.Main(m)
}
