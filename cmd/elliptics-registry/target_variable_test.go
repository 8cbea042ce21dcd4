package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestDefaultURL(t *testing.T) {
	dir, address := clitest.ServingAt(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	t.Chdir(t.TempDir())
	t.Setenv("DOCKER_CONFIG", ".")
	clitest.SetForTest(t, &local.InstalledConfig, "missing.yml")
	t.Setenv(target.URLVariable, address)
	notice := "using " + address + " from ELLIPTICS_REGISTRY_URL\n"
	run := func(line string) clitest.Result { return clitest.Run(t, strings.Fields(line)...) }

	for _, line := range []string{"ls URL", "ls URL shop/app", "history URL shop/app:1.0", "running list URL"} {
		explicit := run(strings.Replace(line, "URL", address, 1)).Expect(t, 0)
		assert.Equal(t, clitest.Result{Out: explicit.Out, ErrOut: notice + explicit.ErrOut}, run(strings.Replace(line, "URL", "", 1)), line)
	}
	for _, line := range []string{
		"rm staging.example.com shop/app:1.0", "rm shop/app:1.0 https://staging.example.com", "rm shop/app:1.0 --data missing",
		"ls --config " + filepath.Join(dir, "registry.yml"), "ls " + address, "fsck",
	} {
		assert.NotContains(t, run(line).ErrOut, target.URLVariable, line)
	}
	assert.Contains(t, run("user set-groups john.doe developers").ErrOut, notice, "this name is not a host")

	filetest.Write(t, local.ConfigFile, "")
	assert.Contains(t, run("rm shop/app:1.0").Message(t), "without config.yml", "a local configuration wins")
	assert.Contains(t, run("running list").ErrOut, notice, "this command has no local form")

	t.Setenv(target.URLVariable, "https://anna:s3cr3t@127.0.0.1:1")
	refused := run("running list")
	assert.Equal(t, cli.StatusUsage, refused.Status)
	assert.Contains(t, refused.Message(t), target.URLVariable)
}

// A workstation keeps a copy of the server's configuration for "check-config --plan".
func TestCopyOfConfigurationYieldsOnlyToReads(t *testing.T) {
	_, address := clitest.ServingAt(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	t.Chdir(t.TempDir())
	t.Setenv("DOCKER_CONFIG", ".")
	clitest.SetForTest(t, &local.InstalledConfig, "installed.yml")
	const copied = "version: 0.1\nstorage: {elliptics: {embedded: images}}\nauth: {htpasswd: {realm: r, path: users}}\n"
	filetest.Write(t, local.ConfigFile, copied)
	run := func(line string) clitest.Result { return clitest.Run(t, strings.Fields(line)...) }
	usesVariable := func(line string) bool { return strings.Contains(run(line).ErrOut, "from "+target.URLVariable) }

	pasted := strings.TrimPrefix(address, "http://") + "/shop/app"
	assert.Contains(t, run("ls "+pasted).Message(t), "begin the URL with http://", "the host was asked with HTTPS")
	assert.Contains(t, run("rm "+pasted+":1.0").Message(t), "omit the address of the registry")

	t.Setenv(target.URLVariable, address)
	assert.Contains(t, run("ls").Expect(t, 0).Out, "shop/app")
	for line, want := range map[string]bool{
		"history shop/app:1.0": true, "du": true, "user list": true,
		"status": false, "health": false, "rm shop/app:1.0": false, "undelete shop/app:1.0": false, "user rm anna": false,
	} {
		assert.Equal(t, want, usesVariable(line), line)
	}

	for file, line := range map[string]string{"images": "ls", "registry-data": "ls", local.InstalledConfig: "ls", "users": "user list"} {
		filetest.Write(t, file, copied)
		assert.False(t, usesVariable(line), "%s shows that the registry is local", file)
		assert.NoError(t, os.Remove(file))
	}
}

func TestCheckAccessSaysThatItIgnoresTheDefaultURL(t *testing.T) {
	t.Chdir(t.TempDir())
	clitest.SetForTest(t, &local.InstalledConfig, "missing.yml")
	check := func(variable string, flags ...string) string {
		t.Setenv(target.URLVariable, variable)
		return clitest.MustRun(t, append([]string{"check-access", "sso:ann", "app"}, flags...)...).ErrOut
	}
	const address = "http://127.0.0.1:1"
	assert.Contains(t, check(address, "--group", "sso:staff"),
		"ELLIPTICS_REGISTRY_URL was ignored; to ask that registry, run: elliptics-registry check-access "+address+" sso:ann app --group sso:staff\n")
	assert.Contains(t, check("https://anna:s3cr3t@127.0.0.1:1"), "check-access URL sso:ann app\n")
	assert.NotContains(t, check(address, "--data", "store"), target.URLVariable)
	assert.NotContains(t, check(""), target.URLVariable)
}

func TestEveryErrorSaysThatAFileOverridesTheDefaultURL(t *testing.T) {
	t.Chdir(t.TempDir())
	clitest.SetForTest(t, &local.InstalledConfig, "missing.yml")
	t.Setenv(target.URLVariable, "http://127.0.0.1:1")
	filetest.Write(t, local.ConfigFile, "name: another program\n")
	checked := 0
	clitest.EachCommand(rootcmd.New(), func(cmd *cobra.Command, name string) {
		// "check-access" also works without a registry, so it never uses the variable. Nor does
		// "mirror pull", whose form with a URL is subject to pull rules.
		if strings.Contains(cmd.Use, " [URL]") && name != "check-access" && name != "mirror pull" {
			args := strings.Fields(name)
			if required := strings.Fields(cmd.Use)[2:]; len(required) > 0 && required[0][0] != '[' {
				args = append(args, "app:1")
			}
			assert.Contains(t, clitest.MustFail(t, args...), "without config.yml", name)
			checked++
		}
	})
	assert.Greater(t, checked, 10)
}
