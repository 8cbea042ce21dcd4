package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestOnlyInstalledConfigurationGetsServiceKey(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	clitest.SetForTest(t, &local.InstalledConfig, "installed.yml")
	clitest.SetForTest(t, &local.InstalledVariables, "variables")
	const text = "version: 0.1\nstorage: {elliptics: {embedded: data}}\nbucket: {url: s3://images/production, endpoint: 'http://127.0.0.1:1'}\n"
	filetest.Write(t, local.InstalledConfig, text)
	filetest.Write(t, "copy.yml", text)
	filetest.Write(t, local.InstalledVariables, "AWS_ACCESS_KEY_ID=\"service\"\r\n# AWS_ACCESS_KEY_ID=old\nAWS_SECRET_ACCESS_KEY=s3cr3t\n")

	t.Setenv("AWS_ACCESS_KEY_ID", "own")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cr3t")
	clitest.MustRun(t, "check-config")
	require.Equal(t, "own", os.Getenv("AWS_ACCESS_KEY_ID"))

	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	require.Contains(t, clitest.Run(t, "check-config", "copy.yml").Message(t), "no credentials")
	clitest.MustRun(t, "check-config")
	require.Equal(t, "service", os.Getenv("AWS_ACCESS_KEY_ID"))
}
