package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/accesscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Tokens can be created, listed, and revoked while the registry is running.
func TestToken(t *testing.T) {
	t.Parallel()
	dir := clitest.Serving(t, func(*clitest.Pusher) {})
	created := clitest.RunIn(t, dir, "token", "create", "--for", "robot:shop-ci", "--repositories", "shop/**", "--actions", "pull,push", "--expires", "90d")
	require.Zero(t, created.Status, created.ErrOut)
	require.Regexp(t, `^ellreg_[A-Z2-7]{33}\n$`, created.Out, "nothing else, for docker login --password-stdin")
	id := regexp.MustCompile(`^token ([0-9a-f]{16}) for robot:shop-ci; it expires at `).FindStringSubmatch(created.ErrOut)
	require.NotNil(t, id, created.ErrOut)
	s := &clitest.Site{T: t, Dir: dir}
	users := s.Write("users", clitest.UsersWith(t, "s3cr3t", "alice"))
	logins := "auth: {htpasswd: {realm: test, path: " + users + "}}\n"
	s.Configure("", logins)
	s.Token("alice")

	listed := clitest.RunIn(t, dir, "token", "list")
	require.Regexp(t, `^ID +FOR +EXPIRES +LAST USE +ONLY FOR\n[0-9a-f]{16} +alice +never +never +\(unrestricted\)\n`+id[1]+` +robot:shop-ci +\S+Z +never +pull push shop/\*\*\n$`, listed.Out)
	require.NotContains(t, listed.Out, strings.TrimSpace(created.Out))
	list := registrytest.Decode[accesscmd.TokenList](t, clitest.RunIn(t, dir, "token", "ls", "--json").Out)
	require.Len(t, list.Tokens, 2)
	require.Equal(t, []string{"shop/**"}, list.Tokens[1].Repositories)
	require.Zero(t, clitest.RunIn(t, dir, "token", "create", "--for", "alice", "--name", "laptop").Status)
	require.Regexp(t, `^ID +FOR +EXPIRES +LAST USE +ONLY FOR +NAME\n[^\0]* alice [^\n]* laptop\n`, clitest.RunIn(t, dir, "token", "list").Out)

	// Changing the owner's password invalidates the token.
	filetest.Write(t, users, clitest.UsersWith(t, "another", "alice"))
	require.Regexp(t, `\n[0-9a-f]{16} +alice +ended +never +\(unrestricted\) *\n`, clitest.RunIn(t, dir, "token", "list").Out)

	s.Run(0, "fsck")
	s.Run(0, "scrub")

	require.Equal(t, "revoked token "+id[1]+" of robot:shop-ci\n", clitest.RunIn(t, dir, "token", "revoke", strings.TrimSpace(created.Out)).Out)
	require.NotContains(t, clitest.RunIn(t, dir, "token", "list").Out, "robot")

	// The audit log records these commands, but no secrets.
	audit := s.EnableAudit()
	secret := s.Token("robot:audited --actions pull")
	s.Run(0, "token revoke "+secret)
	lines := filetest.Read(t, audit)
	require.Regexp(t, `(?s)"action":"token create",.*"for":"robot:audited".*"action":"token revoke",.*"for":"robot:audited"`, lines)
	require.NotContains(t, lines, secret)

	for _, c := range []struct {
		args   string
		status int
		want   string
	}{
		{"token create", cli.StatusUsage, "--for robot:shop-ci"},
		{"token create --for github:acme/app", cli.StatusUsage, "get a token by signing in"},
		{"token create --for robot:", cli.StatusUsage, "bad name"},
		{"token create --for shop-ci", cli.StatusUsage, `there is no user "shop-ci" in ` + users + "; for a robot, give robot:shop-ci"},
		{"token create --for robot:a --expires 90", cli.StatusUsage, "such as 90d"},
		{"token create --for robot:a --expires 0d", cli.StatusUsage, "such as 90d"},
		{"token create --for robot:a --actions write", cli.StatusUsage, "[pull push delete admin scan report audit]"},
		{"token create --for robot:a --actions pull --repositories Shop/*", cli.StatusUsage, "lower case"},
		{"token create --for robot:a --repositories=", cli.StatusUsage, "--repositories is empty"},
		{"token create --for robot:a --actions=", cli.StatusUsage, "--actions is empty"},
		{"token create --for robot:a --repositories shop", cli.StatusUsage, "name the actions of a token for robot:a"},
		{"token revoke " + id[1], cli.StatusProblems, "no such token: " + id[1]},
		{"token revoke " + strings.TrimSpace(created.Out), cli.StatusProblems, "this secret was revoked"},
		{"token revok", cli.StatusUsage, "did you mean"},
	} {
		r := clitest.RunIn(t, dir, strings.Fields(c.args)...)
		require.Equal(t, c.status, r.Status, "%s: %s", c.args, r.ErrOut)
		require.Contains(t, r.Message(t), c.want, c.args)
		require.Empty(t, r.Out)
		require.NotContains(t, r.ErrOut, "ellreg_")
	}
	s.Configure(logins, "")
	require.Contains(t, clitest.RunIn(t, dir, "token", "create", "--for", "alice").Message(t), "without auth.htpasswd")

	// The commands apply policy.robots, and warn of tokens that will not work.
	s.Configure("policy:\n", "policy:\n  access: []\n  robots: [{name: shop, robots: ['shop/*'], expires: 7d}]\n")
	require.Contains(t, clitest.RunIn(t, dir, "token", "create", "--for", "robot:shop/ci", "--expires", "8d").Message(t), "limits tokens of robot:shop/ci to 7 days")
	require.Regexp(t, `it expires at .*\nwarning: no rule in policy.access names robot:shop/ci.*\nthe token is unrestricted`, clitest.RunIn(t, dir, "token", "create", "--for", "robot:shop/ci").ErrOut)
	require.Regexp(t, `warning: token \w+ of robot:shop/ci expires at `, clitest.RunIn(t, dir, "token", "list").ErrOut)
}

func TestTokenRotate(t *testing.T) {
	t.Parallel()
	dir := clitest.Serving(t, func(*clitest.Pusher) {})
	created := clitest.RunIn(t, dir, "token", "create", "--for", "robot:ci", "--repositories", "team/**", "--actions", "push", "--expires", "90d", "--json")
	old := registrytest.Decode[ops.NewToken](t, created.Out)
	rotated := clitest.RunIn(t, dir, "token", "rotate", old.ID, "--json")
	require.Contains(t, rotated.ErrOut, "token revoke "+old.ID)
	next := registrytest.Decode[ops.NewToken](t, rotated.Out)
	require.NotEqual(t, old.Secret, next.Secret)
	require.Equal(t, old.Repositories, next.Repositories)
	require.Equal(t, old.Actions, next.Actions)
	require.WithinDuration(t, old.Expires, next.Expires, time.Hour)

	mistyped := clitest.RunIn(t, dir, "token", "rotate", old.Secret+"A").Expect(t, cli.StatusProblems)
	require.NotContains(t, mistyped.ErrOut, "ellreg_")
}
