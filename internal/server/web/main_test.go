package web

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/base/envtest"
)

func TestMain(m *testing.M) {
	htpasswd.LowerCostInTests()
	envtest.Clear()
	m.Run()
}
