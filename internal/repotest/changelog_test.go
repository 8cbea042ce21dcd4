package repotest

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestChangelogBeginsWithThePreviousRelease(t *testing.T) {
	previous := regexp.MustCompile(`const previousRelease = "(\w+)"`).FindStringSubmatch(filetest.Read(t, "../../e2e/release_test.go"))
	require.NotNil(t, previous)
	first := regexp.MustCompile(`(?m)^## Upgrading from .*`).FindString(filetest.Read(t, "../../CHANGELOG.md"))
	require.Equal(t, "## Upgrading from "+previous[1], first)
}
