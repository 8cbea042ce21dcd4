package repotest

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestChangelogBeginsWithThePreviousRelease(t *testing.T) {
	previous := regexp.MustCompile(`const previousRelease = "(\w+)"`).FindStringSubmatch(filetest.Read(t, "../../e2e/release_test.go"))
	require.NotNil(t, previous)
	first := regexp.MustCompile(`(?m)^## Upgrading from .*`).FindString(filetest.Read(t, "../../CHANGELOG.md"))
	require.Equal(t, "## Upgrading from "+previous[1], first)
}

func TestReleaseNotesHaveUpgradeStepsAndAbsoluteLinks(t *testing.T) {
	longtest.Skip(t) // The quick tests need only Go.
	t.Setenv("GITHUB_REPOSITORY", "owner/name")
	output, err := exec.CommandContext(t.Context(), "bash", root+"/tools/release-notes.sh", "v0.1.0-rc.1").Output()
	require.NoError(t, err)
	notes := string(output)
	require.Regexp(t, `(?s)^\s*elliptics-registry is a .*\n## Upgrading from `, notes)
	require.Empty(t, links(notes), "relative links do not work on the page of a release")

	relative := links(strings.ReplaceAll(notes, "https://github.com/owner/name/blob/v0.1.0-rc.1/", ""))
	require.Contains(t, relative, "UPGRADING-OLDER-BUILDS.md")
	for _, link := range relative {
		require.True(t, resolves(repository, ".", link), link)
	}
}
