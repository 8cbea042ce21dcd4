package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestMistakesNameTheirRemedy(t *testing.T) {
	t.Parallel()
	_, settings := clitest.Stopped(t, func(p *clitest.Pusher) { p.Image("shop/app", "1", "anna", "the app", nil) })
	for line, want := range map[string]string{
		"ls https://registry.test":            "cannot be combined",
		"du shop https://registry.test":       "du [URL]",
		"rm a:1 https://registry.test":        "must be the first argument",
		"mirror pull https://r.test a/b":      "cannot be combined",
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
		r := clitest.Run(t, append(strings.Fields(line), "--data", settings.Storage.Embedded)...)
		require.Contains(t, r.ErrOut, want, line)
	}
}

func TestCommandsFindTheConfigurationOfInit(t *testing.T) {
	t.Chdir(t.TempDir())
	clitest.SetForTest(t, &local.InstalledConfig, filepath.Join(t.TempDir(), "missing.yml"))
	require.Equal(t, cli.StatusUsage, clitest.Run(t, "user", "list").Status)

	filetest.Write(t, "users", "")
	filetest.Write(t, local.ConfigFile, "version: 0.1\nstorage: {elliptics: {embedded: data}}\nauth: {htpasswd: {realm: r, path: users}}\n")
	clitest.MustRun(t, "user", "add", "bob")
	require.Equal(t, "bob\n", clitest.Run(t, "user", "list").Out)
	require.Contains(t, clitest.Run(t, "check-config").Out, "config.yml: ok")
}
