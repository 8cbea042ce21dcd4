package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

func TestDefaultURL(t *testing.T) {
	dir, address := servingAt(t, func(p *pusher) { p.image("shop/app", "1.0", "anna", "the app", nil) })
	t.Chdir(t.TempDir())
	t.Setenv("DOCKER_CONFIG", ".")
	setForTest(t, &installedConfig, "missing.yml")
	t.Setenv(urlVariable, address)
	notice := "using " + address + " from ELLIPTICS_REGISTRY_URL\n"
	run := func(line string) result { return runCommand(t, strings.Fields(line)...) }

	for _, line := range []string{"ls URL", "ls URL shop/app", "history URL shop/app:1.0", "running list URL"} {
		explicit := run(strings.Replace(line, "URL", address, 1)).expect(t, 0)
		assert.Equal(t, result{0, explicit.out, notice + explicit.errOut}, run(strings.Replace(line, "URL", "", 1)), line)
	}
	for _, line := range []string{
		"rm staging.example.com shop/app:1.0", "rm shop/app:1.0 https://staging.example.com", "rm shop/app:1.0 --data missing",
		"ls --config " + filepath.Join(dir, "registry.yml"), "ls " + address, "fsck",
	} {
		assert.NotContains(t, run(line).errOut, urlVariable, line)
	}
	assert.Contains(t, run("user set-groups john.doe developers").errOut, notice, "this name is not a host")

	filetest.Write(t, localConfig, "")
	assert.Contains(t, run("rm shop/app:1.0").message(t), "without config.yml", "a local configuration wins")
	assert.Contains(t, run("running list").errOut, notice, "this command has no local form")

	t.Setenv(urlVariable, "https://anna:s3cr3t@127.0.0.1:1")
	refused := run("running list")
	assert.Equal(t, cli.StatusUsage, refused.status)
	assert.Contains(t, refused.message(t), urlVariable)
}
