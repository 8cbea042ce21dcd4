package kvtest_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// The in-memory store must behave like the real backends, because most tests use it in their place.
func TestContract(t *testing.T) { kvtest.Contract(t, kvtest.NewMem(1)) }
