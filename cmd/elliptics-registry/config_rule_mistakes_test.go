package main

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
)

func TestMistakeInRuleDeletesNothing(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const mistake = "policy.retention[0].except: has no value"
	site := clitest.NewSite(t, "policy: {retention: [{name: builds, repositories: [app], tags: ['*'], newest: 1, except: [latest]}]}")
	p := site.Serve()
	for _, tag := range []string{"latest", "b1"} {
		p.Image("app", tag, "anna", tag, nil)
	}
	site.Configure("[latest]", "")

	require.ErrorContains(t, site.Server.Reload(), mistake)
	require.Contains(t, fmt.Sprint(problemtest.Registry{URL: site.Base}.Status(t)), mistake)
	site.Stop()

	clitest.Run(t, "check-config", site.File()).ExpectError(t, cli.StatusProblems, mistake)
	for _, command := range []string{"serve", "garbage-collect"} {
		clitest.Run(t, command, "--config", site.File()).ExpectError(t, cli.StatusUsage, mistake)
	}
	listed := clitest.MustRun(t, "ls", "app", "--config", site.File())
	require.Contains(t, listed.ErrOut, mistake)
	require.Contains(t, listed.Out, "latest")
}
