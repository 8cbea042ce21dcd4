package main

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
)

func TestOnlyInstalledConfigurationGetsServiceKey(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	setForTest(t, &installedConfig, "installed.yml")
	setForTest(t, &installedVariables, "variables")
	const text = "version: 0.1\nstorage: {elliptics: {embedded: data}}\nbucket: {url: s3://images/production, endpoint: 'http://127.0.0.1:1'}\n"
	filetest.Write(t, installedConfig, text)
	filetest.Write(t, "copy.yml", text)
	filetest.Write(t, installedVariables, "AWS_ACCESS_KEY_ID=\"service\"\r\n# AWS_ACCESS_KEY_ID=old\nAWS_SECRET_ACCESS_KEY=s3cr3t\n")

	t.Setenv("AWS_ACCESS_KEY_ID", "own")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cr3t")
	mustRun(t, "check-config")
	require.Equal(t, "own", os.Getenv("AWS_ACCESS_KEY_ID"))

	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	require.Contains(t, runCommand(t, "check-config", "copy.yml").message(t), "no credentials")
	mustRun(t, "check-config")
	require.Equal(t, "service", os.Getenv("AWS_ACCESS_KEY_ID"))
}
