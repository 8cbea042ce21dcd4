package statuscmd

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/base/envtest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	m.Run()
}
