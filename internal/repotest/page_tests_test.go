package repotest

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// "make check" relies on this script to find the tests that a change of the manual can break.
func TestTestsOfAPageAreFound(t *testing.T) {
	longtest.Skip(t) // The quick tests need only Go.
	list := exec.CommandContext(t.Context(), "bash", "tools/page-tests.sh", "docs/runbooks/lost-quorum.md", "docs/recipes/cluster-changes.md")
	list.Dir = root
	list.Stderr = t.Output()
	out, err := list.Output()
	require.NoError(t, err)
	tests := strings.Split(string(out), "\n")
	require.Contains(t, tests, "./cmd/elliptics-registry TestQuorumLossManual", "a long test that names the page")
	require.Contains(t, tests, "./cmd/elliptics-registry TestCommandsInDocuments", "a test whose helper reads every page")
	require.Contains(t, tests, "./tools/dist TestLinksOfTheManual", "a test of another module that selects pages by extension")
	require.Regexp(t, `(?m)^\./e2e Test\w+ e2e$`, string(out))
	require.NotContains(t, tests, "./cmd/elliptics-registry TestRestoredRegistryIsTheSame")
}
