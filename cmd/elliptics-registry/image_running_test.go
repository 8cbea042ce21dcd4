package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
)

func TestRunningImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewRunningSite(t, "http://"+porttest.Address(t))
	status := problemtest.Registry{URL: s.Base, User: "root", Password: clitest.WorldPassword}
	status.Rehearse(t, "running-list-stale", func(p problem.Problem) {
		require.Contains(t, p.Cause, `"abandoned" for 3 days`)
		require.Contains(t, s.Running(0, "root", "list"), "3 days ago (stale)")
		require.NotContains(t, s.Running(0, "k8s", "list"), "abandoned")
		require.Contains(t, s.Running(cli.StatusUsage, "k8s", "rm", "abandoned"), "requires the admin permission")
		require.JSONEq(t, `{"environment": "abandoned", "images": 1}`, s.Running(0, "root", "rm", "abandoned", "--json"))
		require.Contains(t, s.Running(cli.StatusProblems, "root", "rm", "abandoned"), "There is no environment")
	})

	s.Push("1")
	second := s.Push("2")
	s.Push("3")
	s.Push("4")
	all := fmt.Sprintf("registry.test:443/prod/app:1\nalias.test/prod/app@%s\n%s/prod/app:typo\n", second, s.Address) +
		"alpine\nregistry.test/docker.io/alpine\nacme/tool\nquay.io/a/b:1\nregistry.test/secret/app:1\n0123456789ab\n"
	require.Equal(t, `production: 4 references of this registry, and 2 of other registries (docker.io, quay.io)
denied: the login lacks the report permission for secret/app:1; check policy.access, and a token's own repositories
missing: prod/app:typo is not in this registry
warning: ignored local image IDs, which name no repository: 0123456789ab
`, s.Report(0, "k8s", all, "--host", "alias.test"))

	status.Rehearse(t, "running-image-unknown", func(p problem.Problem) {
		require.Contains(t, p.Cause, "prod/app:typo")
		status.RequireHealthy(t)
		s.Report(0, "k8s", strings.Replace(all, ":typo", ":4", 1), "--host", "alias.test")
	})
	s.Report(0, "k8s", all, "--host", "alias.test")

	before := s.Running(0, "k8s", "list", "--json")
	require.Contains(t, s.Report(cli.StatusUsage, "k8s", ""), "names no image")
	require.Contains(t, s.Report(cli.StatusUsage, "k8s", "error: You must be logged in\n"), "line 1")
	require.Contains(t, s.Report(cli.StatusUsage, "k8s", "alias.test/prod/app:1"), "only of alias.test")
	require.Contains(t, s.Report(cli.StatusUsage, "ci", all), "requires the report permission")
	require.Contains(t, s.Report(cli.StatusProblems, "other", all), "another user reports this environment")
	s.Must(http.StatusUnauthorized, "nobody", "POST", "/ui/running/report", "application/json", []byte("{}"))
	s.Must(http.StatusBadRequest, "ci", "POST", "/ui/running/report", "application/json", make([]byte, 8<<20+1))
	require.Equal(t, before, s.Running(0, "k8s", "list", "--json"))
	require.Regexp(t, `report +yes +reporters`, clitest.RunIn(t, s.Dir, "check-access", "robot:k8s", "prod/app").Out)
	require.Regexp(t, `report +no`, clitest.RunIn(t, s.Dir, "check-access", "ci", "prod/app").Out)

	s.Run(0, "garbage-collect")
	require.Contains(t, string(s.Get("ci", clitest.ProdApp+"tags/list")), `["1","2","4"]`)
	status.RequireHealthy(t)

	require.Contains(t, string(s.Get("ci", "/ui/delete?repository=prod/app&tag=2")), `"production"`)
	require.NotContains(t, string(s.Get("ci", "/ui/delete?repository=prod/app&tag=4&untag=2")), "production")
	require.Contains(t, clitest.RunIn(t, s.Dir, "repository", "rm", "--dry-run", "prod/app").ErrOut, "warning: prod/app runs in production")
	require.Contains(t, clitest.RunIn(t, s.Dir, "rm", "--yes", "prod/app:1").ErrOut, "warning: prod/app:1 runs in production")
	status.Rehearse(t, "running-image-deleted", func(p problem.Problem) {
		require.Contains(t, p.Cause, "prod/app:1")
		require.Regexp(t, `undelete http\S+ prod/app:1@sha256:`, s.Report(0, "k8s", all, "--host", "alias.test"))
		s.Run(0, "undelete prod/app:1")
	})

	require.Contains(t, s.Report(0, "k8s", "registry.test/prod/app:1"), "unconfirmed: keeping 3 ")
	status.Rehearse(t, "running-list-unconfirmed", func(problem.Problem) {
		s.Running(cli.StatusUsage, "k8s", "confirm", "production")
		require.Contains(t, s.Running(0, "root", "confirm", "production"), "keeping 3 references for seven more days")
	})

	const rule = `  pull: [{name: signed, repositories: ["prod/**"], signers: [release], mode: enforce, exempt: [ci], exceptions: [%s]}]`
	s.Write("registry.yml", s.Config+fmt.Sprintf(rule, ""))
	clitest.ReloadServer(t, s.Server)
	status.Rehearse(t, "running-image-refused", func(p problem.Problem) {
		require.Contains(t, p.Cause, `prod/app:1 (rule "signed")`)
		require.Contains(t, p.Remedy, `--config FILE" on the server`)
		exception := fmt.Sprintf("{id: %q, until: %s, reason: test}", s.Push("1"), time.Now().AddDate(0, 2, 0).Format(time.DateOnly))
		s.Write("registry.yml", s.Config+fmt.Sprintf(rule, exception))
		clitest.ReloadServer(t, s.Server)
	})

	audit := filetest.Read(t, filepath.Join(s.Dir, "audit.log"))
	for _, record := range []string{`"report","user":"robot:k8s"`, `"report","denied":true,"user":"ci"`, `"running-confirm","user":"root"`} {
		require.Regexp(t, `"action":`+record+`.*"environment":"production"`, audit)
	}
}
