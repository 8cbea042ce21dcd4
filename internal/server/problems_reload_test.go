package server_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

func TestStatusFollowsTheFileAfterAReload(t *testing.T) {
	t.Parallel()
	r := configFile{more: "tags: {maxtags: 5}"}.start(t, server.WithoutGracePeriods)
	r.reloadWith("maxtags: 5", "maxtags: 6")
	r.status().Rehearse(t, "config-restart-needed", func(problem.Problem) { servertest.Edit(t, r.file, "maxtags: 6", "maxtags: 5") })
	servertest.Edit(t, r.file, "maxtags: 5", "[[")
	r.status().Await(t, "config-file-unusable")
}

func TestReloadAppliesNotices(t *testing.T) {
	t.Parallel()
	c := startChanging(t, "\ntags: {maxtags: 5}")
	c.reloadWith("maxtags: 5", "maxtags: 6")
	c.monitor.Rehearse(t, "config-restart-needed", func(problem.Problem) {
		c.reloadWith("", "status: {notices: [config-restart-needed, storage-full]}\n")
	})
	awaitNotice(t, c.monitor, "config-restart-needed", "restart: tags.maxtags.")
	awaitNotice(t, c.monitor, "config-warning", `"storage-full" is not the code of a warning`)
}
