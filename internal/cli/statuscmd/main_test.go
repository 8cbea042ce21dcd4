package statuscmd

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
)

func TestMain(m *testing.M) {
	envtest.Clear()
	m.Run()
}
