package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestLsDeletedHasThePermissionsOfThePage(t *testing.T) {
	longtest.Skip(t)
	s := newDailySite(t, 1)
	for _, line := range []string{"rm shop/app:a", "repository rm shop/web --yes", "repository rm private/app"} {
		s.Locally(line).Expect(t, 0)
	}
	robot := "robot:" + strings.TrimSpace(s.Locally("token create --for robot:ci").Out)
	require.Regexp(t, `^REPOSITORY .*\nprivate/app .*\nshop/web +- +whole repository .*\nshop/app +a +sha256:.*\n$`, s.Locally("ls --deleted").Out)
	require.Regexp(t, `^REPOSITORY .*\nshop/web .*\nshop/app .*\n$`, s.Remotely(robot, "ls URL --deleted").Out)
	require.Regexp(t, `^REPOSITORY .*\nshop/app .*\n$`, s.Remotely(robot, "ls URL shop/app --deleted").Out)
	for _, user := range []string{"reader", "writer", "cleaner"} {
		r := s.Remotely(user+":"+clitest.WorldPassword, "ls URL shop --deleted").Expect(t, 0)
		require.NotContains(t, r.Out, "shop", user)
		require.Contains(t, r.ErrOut, "may push and delete")
	}
	s.Locally("ls shop/app:a --deleted").Expect(t, cli.StatusUsage)

	// The errors suggest the list, and are the same whether or not something was deleted.
	for _, line := range []string{"ls URL NAME", "undelete URL NAME", "rm URL NAME:1", "du URL NAME"} {
		deleted := s.Remotely(robot, strings.Replace(line, "NAME", "private/app", 1))
		require.Contains(t, deleted.ErrOut, "ls --deleted "+s.Base, line)
		require.Equal(t, deleted.ErrOut, strings.ReplaceAll(s.Remotely(robot, strings.Replace(line, "NAME", "private/new", 1)).ErrOut, "/new", "/app"))
	}
	for _, line := range []string{"ls shop/web", "ls shop/never", "undelete shop/app", "undelete shop/never", "undelete shop/never:1"} {
		s.Locally(line).ExpectError(t, cli.StatusProblems, "ls --deleted --config "+s.Config)
	}
}
