package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
)

func TestStatusFollowsTheFileAfterAReload(t *testing.T) {
	t.Parallel()
	file := configFile{elliptics: "embedded: " + t.TempDir(), more: "tags: {maxtags: 5}"}.write(t)
	r := runFile(t, file, server.WithoutGracePeriods)
	editFile(t, file, "maxtags: 5", "maxtags: 6")
	require.NoError(t, r.Reload())
	r.status().Rehearse(t, "config-restart-needed", func(problem.Problem) { editFile(t, file, "maxtags: 6", "maxtags: 5") })
	editFile(t, file, "maxtags: 5", "[[")
	r.status().Await(t, "config-file-unusable")
}

func TestReloadAppliesNotices(t *testing.T) {
	t.Parallel()
	c := startChanging(t, "\ntags: {maxtags: 5}")
	editFile(t, c.file, "maxtags: 5", "maxtags: 6")
	require.NoError(t, c.Reload())
	c.monitor.Rehearse(t, "config-restart-needed", func(problem.Problem) {
		editFile(t, c.file, "", "status: {notices: [config-restart-needed, storage-full]}\n")
		require.NoError(t, c.Reload())
	})
	awaitNotice(t, c.monitor, "config-restart-needed", "restart: tags.maxtags.")
	awaitNotice(t, c.monitor, "config-warning", `"storage-full" is not the code of a warning`)
}
