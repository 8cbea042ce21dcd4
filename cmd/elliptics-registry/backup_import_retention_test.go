package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The rules count even without --config, whether they come from ./config.yml or the data directory.
func TestImportOfUndatedTagsNeedsConsent(t *testing.T) {
	longtest.Skip(t)
	t.Chdir(t.TempDir())
	clitest.WriteWithParents(t, "config.yml", `version: 0.1
storage: {elliptics: {embedded: registry-data}}
policy: {retention: [{name: last, repositories: ["**"], tags: ["*"], newest: 1}]}
`)
	source, _ := clitest.Stopped(t, func(p *clitest.Pusher) { p.Image("app", "v1", "anna", "old", nil) })
	clitest.InStore(t, source, "token", "create", "--for", "robot:ci", "--actions", "pull")
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.InStore(t, source, "export", backup)
	writeLayout(t, "layout")
	require.Contains(t, clitest.MustRun(t, "import", backup, "--config", "config.yml").Text(), "note: the backup's tokens, accounts, and teams are skipped")

	refuses := func(flags ...string) {
		r := clitest.Run(t, append([]string{"import", "layout", "app"}, flags...)...)
		r.Expect(t, cli.StatusProblems)
		require.Contains(t, r.Text(), "so retention would delete app:v1;", flags)
	}
	refuses("--dry-run")
	refuses("--config", "config.yml")
	refuses()
	clitest.WriteWithParents(t, "registry-data/protections.json", `{"retention": [{"Repositories": ["**"], "Tags": ["*"], "Newest": 1}]}`)
	refuses("--data", "registry-data")
	require.Contains(t, clitest.Run(t, "import", "layout", "app", "--yes").Text(), "and 1 tag")
	require.NotContains(t, clitest.MustRun(t, "import", backup, "--tokens").Text(), "skipped")
}
