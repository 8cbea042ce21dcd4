package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestConvertAndCheck(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		return filetest.Write(t, filepath.Join(dir, name), text)
	}
	t.Setenv("SETTINGS_FLAVOR", "prod")
	old := write("old.yml", "prod: {storage: elliptics, elliptics_nodes: 'db1:1025:2 db2:1025:2', elliptics_groups: '[1, 2]', bugsnag: x}\n")
	out := clitest.MustRun(t, "check-config", old).Text()
	const ok = ": ok: listens on 127.0.0.1:5000; nodes db1:1025:2 db2:1025:2, groups [1 2], namespace DOCKER\n"
	require.Equal(t, old+ok+old+": ignored: bugsnag: watch the log instead\n", out)

	converted := write("new.yml", clitest.MustRun(t, "convert-config", old).Text())
	require.Equal(t, converted+ok, clitest.MustRun(t, "check-config", converted).Text())

	require.Contains(t, clitest.MustFail(t, "convert-config", converted), converted+" is not a configuration file of docker-registry")
	typos := clitest.MustFail(t, "convert-config", write("typo.yml", "prod: {storage: elliptics, elliptics_node: a, elliptics_nodes: a:1:2, elliptics_grups: 1}\n"))
	require.Contains(t, typos, "typo.yml: elliptics_grups: unknown key; did you mean elliptics_groups?\n")
	require.Contains(t, typos, "typo.yml: elliptics_node: unknown key; did you mean elliptics_nodes?")
	require.Contains(t, clitest.MustFail(t, "check-config", write("empty.yml", "")), "the file is empty")
	require.Contains(t, clitest.MustFail(t, "convert-config", filepath.Join(dir, "none.yml")), "none.yml: no such file or directory")
}

// The maintenance commands also work on a mirror.
func TestToolsOnMirrors(t *testing.T) {
	file := clitest.ConfigOf(t, clitest.MakeStore(t), "proxy: {remoteurl: 'https://registry-1.docker.io'}")
	for _, tool := range []string{"du", "garbage-collect", "fsck", "scrub"} {
		clitest.MustRun(t, tool, "--config", file)
	}
}
