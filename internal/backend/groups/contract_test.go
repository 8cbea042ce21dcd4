package groups_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestContract(t *testing.T) {
	t.Parallel()
	t.Run("one node", func(t *testing.T) { kvtest.Contract(t, start(t, 1, 1).store) })
	t.Run("three nodes", func(t *testing.T) { kvtest.Contract(t, start(t, 3, 3).store) })
}
