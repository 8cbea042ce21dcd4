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
	assert.Contains(t, run("rm shop/app:1.0").Message(t), "add --config config.yml", "the user may mean either")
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
	usesVariable := func(line string) bool { return strings.Contains(run(line).ErrOut, "using "+address) }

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

func TestLocalRegistryBesideTheDefaultURL(t *testing.T) {
	const address = "http://127.0.0.1:1"
	dir := clitest.MakeStore(t)
	t.Chdir(t.TempDir())
	assert.NoError(t, os.Rename(dir, "registry-data"))
	clitest.SetForTest(t, &local.InstalledConfig, "missing.yml")
	t.Setenv(target.URLVariable, address+"/")
	configure := func(data string) {
		filetest.Write(t, local.ConfigFile, "version: 0.1\nhttp: {host: '"+address+"'}\nstorage: {elliptics: {embedded: "+data+"}}\n")
	}

	assert.Equal(t, "using ./registry-data instead of "+address+"/ from ELLIPTICS_REGISTRY_URL\n", clitest.MustRun(t, "ls").ErrOut)
	configure("/var/lib/production") // a workstation's copy, which the command would not use
	clitest.Run(t, "rm", "app:1").ExpectError(t, cli.StatusUsage, "add --data ./registry-data")
	configure("registry-data")
	assert.NotContains(t, clitest.Run(t, "rm", "app:1").Expect(t, cli.StatusProblems).ErrOut, " from "+target.URLVariable)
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
		// "check-access" also works without a registry, so it never uses the variable.
		if strings.Contains(cmd.Use, " [URL]") && name != "check-access" {
			args := strings.Fields(name)
			if required := strings.Fields(cmd.Use)[2:]; len(required) > 0 && required[0][0] != '[' {
				args = append(args, "app:1")
			}
			message := clitest.MustFail(t, args...)
			assert.Contains(t, message, "config.yml", name)
			assert.Contains(t, message, target.URLVariable, name)
			checked++
		}
	})
	assert.Greater(t, checked, 10)
}
