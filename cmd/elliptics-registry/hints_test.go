package main

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

func TestMistakesNameTheirRemedy(t *testing.T) {
	t.Parallel()
	_, settings := stopped(t, func(p *pusher) { p.image("shop/app", "1", "anna", "the app", nil) })
	for line, want := range map[string]string{
		"ls https://registry.test":            "cannot be combined",
		"du shop https://registry.test":       "du [URL]",
		"rm a:1 https://registry.test":        "must be the first argument",
		"mirror pull https://r.test a/b":      "this command is local",
		"purge https://registry.test a":       "this command is local",
		"restore shop/app:1":                  "undelete",
		"fsck https://registry.test":          "this command is local",
		"rm registry.test/shop/app:1":         "omit the registry's address: shop/app:1",
		"mirror pull docker.io/alpine":        "--config",
		"follow compare hq":                   "--config",
		"token create --for alice":            "--config",
		"backup":                              "bucket sync",
		"retention":                           "policy.retention",
		"robot":                               "token create",
		"password":                            "user passwd",
		"prune":                               "garbage-collect",
		"reload":                              "SIGHUP",
		"export --dry-run anna@nas.test:copy": "is a local path",
	} {
		r := runCommand(t, append(strings.Fields(line), "--data", settings.Storage.Embedded)...)
		require.Contains(t, r.errOut, want, line)
	}
}

func TestCommandsFindTheConfigurationOfInit(t *testing.T) {
	t.Chdir(t.TempDir())
	setForTest(t, &installedConfig, filepath.Join(t.TempDir(), "missing.yml"))
	require.Equal(t, cli.StatusUsage, runCommand(t, "user", "list").status)

	filetest.Write(t, "users", "")
	filetest.Write(t, localConfig, "version: 0.1\nstorage: {elliptics: {embedded: data}}\nauth: {htpasswd: {realm: r, path: users}}\n")
	mustRun(t, "user", "add", "bob")
	require.Equal(t, "bob\n", runCommand(t, "user", "list").out)
	require.Contains(t, runCommand(t, "check-config").out, "config.yml: ok")
}

func TestGreetingNamesThePublicAddress(t *testing.T) {
	lines := greeting(t, t.TempDir(), "tcp", "127.0.0.1:0", func(c *config.HTTP) { c.Host = "https://registry.test" })
	require.Contains(t, lines[2], "docker push registry.test/hello:1")
	require.Contains(t, lines[3], "https://registry.test/ui/")
}

func TestBucketStatusAlwaysListsSupersededBranches(t *testing.T) {
	var out bytes.Buffer
	cmd := command()
	cmd.SetOut(&out)
	tool := &bucketTool{cmd: cmd, report: &cli.ReportFlags{JSON: true}}
	require.NoError(t, tool.finish(bucket.Status{Error: "a\u202eb"}, true))
	fields := registrytest.Decode[map[string]any](t, out.Bytes())
	require.Equal(t, []any{}, fields["superseded_branches"])
	require.Contains(t, out.String(), `a\u202eb`)
}
