package web

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/envtest"
)

func TestMain(m *testing.M) {
	htpasswd.LowerCostInTests()
	envtest.Clear()
	m.Run()
}
