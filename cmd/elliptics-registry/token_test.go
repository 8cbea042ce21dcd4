package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
)

// Tokens can be created, listed, and revoked while the registry is running.
func TestToken(t *testing.T) {
	t.Parallel()
	dir := serving(t, func(*pusher) {})
	created := runIn(t, dir, "token", "create", "--for", "robot:shop-ci", "--repositories", "shop/**", "--actions", "pull,push", "--expires", "90d")
	require.Zero(t, created.status, created.errOut)
	require.Regexp(t, `^ellreg_[A-Z2-7]{33}\n$`, created.out, "nothing else, for docker login --password-stdin")
	id := regexp.MustCompile(`^token ([0-9a-f]{16}) for robot:shop-ci; it expires at `).FindStringSubmatch(created.errOut)
	require.NotNil(t, id, created.errOut)
	s := &bucketSite{t: t, dir: dir}
	users := s.write("users", usersWith(t, "s3cr3t", "alice"))
	logins := "auth: {htpasswd: {realm: test, path: " + users + "}}\n"
	s.configure("", logins)
	s.token("alice")

	listed := runIn(t, dir, "token", "list")
	require.Regexp(t, `^ID +FOR +EXPIRES +LAST USE +ONLY FOR\n[0-9a-f]{16} +alice +never +never +\(unrestricted\)\n`+id[1]+` +robot:shop-ci +\S+Z +never +pull push shop/\*\*\n$`, listed.out)
	require.NotContains(t, listed.out, strings.TrimSpace(created.out))
	list := registrytest.Decode[tokenList](t, runIn(t, dir, "token", "ls", "--json").out)
	require.Len(t, list.Tokens, 2)
	require.Equal(t, []string{"shop/**"}, list.Tokens[1].Repositories)
	require.Zero(t, runIn(t, dir, "token", "create", "--for", "alice", "--name", "laptop").status)
	require.Regexp(t, `^ID +FOR +EXPIRES +LAST USE +ONLY FOR +NAME\n[^\0]* alice [^\n]* laptop\n`, runIn(t, dir, "token", "list").out)

	// Changing the owner's password invalidates the token.
	filetest.Write(t, users, usersWith(t, "another", "alice"))
	require.Regexp(t, `\n[0-9a-f]{16} +alice +ended +never +\(unrestricted\) *\n`, runIn(t, dir, "token", "list").out)

	s.run(0, "fsck")
	s.run(0, "scrub")

	require.Equal(t, "revoked token "+id[1]+" of robot:shop-ci\n", runIn(t, dir, "token", "revoke", strings.TrimSpace(created.out)).out)
	require.NotContains(t, runIn(t, dir, "token", "list").out, "robot")

	// The audit log records these commands, but no secrets.
	audit := s.enableAudit()
	secret := s.token("robot:audited")
	s.run(0, "token revoke "+secret)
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
		{"token create --for robot:a --actions write", cli.StatusUsage, "[pull push delete admin scan report]"},
		{"token create --for robot:a --repositories Shop/*", cli.StatusUsage, "lower case"},
		{"token create --for robot:a --repositories=", cli.StatusUsage, "--repositories is empty"},
		{"token create --for robot:a --actions=", cli.StatusUsage, "--actions is empty"},
		{"token revoke " + id[1], cli.StatusProblems, "no such token: " + id[1]},
		{"token revoke " + strings.TrimSpace(created.out), cli.StatusProblems, "this secret was revoked"},
		{"token revok", cli.StatusUsage, "did you mean"},
	} {
		r := runIn(t, dir, strings.Fields(c.args)...)
		require.Equal(t, c.status, r.status, "%s: %s", c.args, r.errOut)
		require.Contains(t, r.message(t), c.want, c.args)
		require.Empty(t, r.out)
		require.NotContains(t, r.errOut, "ellreg_")
	}
	s.configure(logins, "")
	require.Contains(t, runIn(t, dir, "token", "create", "--for", "alice").message(t), "without auth.htpasswd")

	// The commands apply policy.robots, and warn of tokens that will not work.
	s.configure("policy:\n", "policy:\n  access: []\n  robots: [{name: shop, robots: ['shop/*'], expires: 7d}]\n")
	require.Contains(t, runIn(t, dir, "token", "create", "--for", "robot:shop/ci", "--expires", "8d").message(t), "limits tokens of robot:shop/ci to 7 days")
	require.Regexp(t, `it expires at .*\nwarning: no rule in policy.access names robot:shop/ci`, runIn(t, dir, "token", "create", "--for", "robot:shop/ci").errOut)
	require.Regexp(t, `warning: token \w+ of robot:shop/ci expires at `, runIn(t, dir, "token", "list").errOut)
}

func TestTokenRotate(t *testing.T) {
	t.Parallel()
	dir := serving(t, func(*pusher) {})
	created := runIn(t, dir, "token", "create", "--for", "robot:ci", "--repositories", "team/**", "--actions", "push", "--expires", "90d", "--json")
	old := registrytest.Decode[newToken](t, created.out)
	rotated := runIn(t, dir, "token", "rotate", old.ID, "--json")
	require.Contains(t, rotated.errOut, "token revoke "+old.ID)
	next := registrytest.Decode[newToken](t, rotated.out)
	require.NotEqual(t, old.Secret, next.Secret)
	require.Equal(t, old.Repositories, next.Repositories)
	require.Equal(t, old.Actions, next.Actions)
	require.WithinDuration(t, *old.Expires, *next.Expires, time.Hour)

	mistyped := runIn(t, dir, "token", "rotate", old.Secret+"A").expect(t, cli.StatusProblems)
	require.NotContains(t, mistyped.errOut, "ellreg_")
	require.Contains(t, runIn(t, dir, "token", "create", "--for", "robot:ci").errOut, "the token is unrestricted")
}
