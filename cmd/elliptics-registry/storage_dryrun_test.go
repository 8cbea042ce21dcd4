package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A dry run has the same report and exit status as the real run that follows it.
func TestDryRunPredictsTheRealRun(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var secret string
	dir, _ := clitest.Stopped(t, func(p *clitest.Pusher) {
		secret = "shop/leak@" + string(p.Image("shop/leak", "1", "anna", "a password", nil).Digest)
		for _, tag := range []string{"1", "2", "3"} {
			p.Image("shop/app", tag, "anna", "the app", nil)
			p.Image("shop/web", tag, "anna", "version "+tag, nil)
		}
	})
	ownFields := regexp.MustCompile(`,?\s*"(dry_run|until)": [^,\n]+`)
	compare := func(status int, line string) {
		t.Helper()
		dry, actual := clitest.RunIn(t, dir, strings.Fields(line+" --json --dry-run")...), clitest.RunIn(t, dir, strings.Fields(line+" --json")...)
		require.Equal(t, status, actual.Status, "%s: %s", line, actual.ErrOut)
		require.Equal(t, status, dry.Status, "%s: %s", line, dry.ErrOut)
		require.Equal(t, ownFields.ReplaceAllString(actual.Out, ""), ownFields.ReplaceAllString(dry.Out, ""), line)
	}
	compare(0, "rm shop/app:1 shop/app:2 shop/app:3")
	compare(0, "undelete shop/app:3")
	compare(cli.StatusProblems, "rm shop/web:1 shop/web:1")

	// The repository is now at its quota, so the deleted tag cannot return.
	servertest.Edit(t, filepath.Join(dir, "registry.yml"), clitest.TranscriptRules, "policy: {quotas: [{name: two, repositories: [shop/web], tags: 2}]}\n")
	compare(cli.StatusProblems, "undelete shop/web:1")
	compare(0, "repository rm shop/web")
	compare(0, "undelete shop/web")

	require.Contains(t, clitest.RunIn(t, dir, "purge", secret, "--yes", "-d").Expect(t, 0).Out, "would purge manifest")
	clitest.RunIn(t, dir, "ls", "shop/leak:1").Expect(t, 0)
	require.Contains(t, clitest.RunIn(t, dir, "fsck", "--repair", "-d", "--json").Expect(t, 0).Out, `"dry_run": true`)
}
