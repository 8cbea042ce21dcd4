package accesscmd_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m) }
