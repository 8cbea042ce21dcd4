package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestBlock(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewRunningSite(t, clitest.Upstream(t, func(*clitest.Pusher) {}))
	block := func(status int, user, command string, args ...string) string {
		t.Helper()
		r := clitest.Run(t, append([]string{"block", command, s.Base, "--token-file", filepath.Join(s.Dir, user)}, args...)...).Expect(t, status)
		return r.Out + r.ErrOut
	}
	bad := string(s.Push("bad"))
	s.Push("good")
	s.Report(0, "k8s", "registry.test/prod/app:bad")

	require.Contains(t, block(cli.StatusUsage, "root", "add", bad), "needs a reason")
	require.Contains(t, block(cli.StatusUsage, "root", "add", bad, "--reason", "\x1b", "--dry-run"), "needs a reason")
	require.Contains(t, block(cli.StatusUsage, "root", "add", "prod/app", "--reason", "x"), "names no image")
	require.Contains(t, block(cli.StatusProblems, "root", "add", "prod/app:none", "--reason", "x"), "no such tag")
	require.Contains(t, block(0, "root", "add", digest.FromString("none").String(), "--dry-run"), "no repository has this digest")
	require.Contains(t, block(cli.StatusUsage, "ci", "add", bad, "--reason", "x", "--yes"), "admin permission")
	require.Contains(t, block(0, "root", "add", "prod/app@"+bad[7:19], "--dry-run", "--yes"), "tagged bad")
	require.Regexp(t, `(?s)environments run .*production.*add --yes`, block(cli.StatusUsage, "root", "add", "prod/app:bad", "--reason", "a worm"))
	require.NotContains(t, block(0, "root", "list"), "a worm")

	incomplete := block(cli.StatusProblems, "root", "add", "prod/app:bad", "--reason", "a worm", "--yes", "--built-on")
	require.Regexp(t, "(?s)blocked "+bad+".*has no diff_ids", incomplete)
	require.Contains(t, string(s.Must(http.StatusForbidden, "ci", "GET", clitest.ProdApp+"manifests/bad", "", nil)), "a worm")
	require.Regexp(t, `all copies .* root +a worm`, block(0, "root", "list"))
	require.NotContains(t, block(0, "ci", "list"), "a worm")
	require.Contains(t, clitest.MustRun(t, "ls", s.Base, "prod/app", "--token-file", filepath.Join(s.Dir, "ci")).ErrOut, "these tags are blocked: bad")
	require.Regexp(t, " blocked\n", clitest.MustRun(t, "history", s.Base, "prod/app:bad", "--token-file", filepath.Join(s.Dir, "root")).Out)
	explained := clitest.Run(t, "check-access", s.Base, "ci", "prod/app:bad", "--token-file", filepath.Join(s.Dir, "ci"))
	require.Contains(t, bothOutputs(explained), "Every client is refused, because the image is blocked in this registry: a worm.")
	require.NotContains(t, s.Mirror("root", "blocked").Out, "a worm")

	require.Contains(t, block(cli.StatusProblems, "root", "rm", "prod/app:good"), "has no block of its own")
	require.Contains(t, block(0, "root", "rm", bad[7:19], "--built-on"), "lifted the block of "+bad)
	require.NotContains(t, block(0, "root", "list"), "a worm")
}

func awaitPullStatus(t *testing.T, m *clitest.Member, tag string, want int) {
	t.Helper()
	clitest.Await(t, fmt.Sprintf("status %d from %s", want, m.Base), func() bool { return m.API().Status("GET", "/v2/app/manifests/"+tag) == want })
}

func TestBlockReachesEveryMachine(t *testing.T) {
	longtest.Skip(t)
	for _, backend := range []string{"cluster", "groups"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			members := clitest.StartSite(t, backend, "")
			members[0].API().Push("app", registrytest.Image("bad"), "bad")
			members[0].Run(0, "block", "add", "app:bad", "--reason", "a worm")
			for _, m := range members {
				awaitPullStatus(t, m, "bad", http.StatusForbidden)
			}
			clitest.MustRun(t, "block", "rm", members[1].Base, "app:bad")
			for _, m := range members {
				awaitPullStatus(t, m, "bad", http.StatusOK)
			}
		})
	}
}

func TestBlockedImageIsSkippedByFollowersAndImports(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	source := clitest.StartSite(t, "single", "")[0]
	c := source.API()
	c.Push("app", registrytest.Image("copied"), "copied", "alias")
	follower := clitest.StartSite(t, "single", fmt.Sprintf(`follow: [{name: hq, url: %q, repositories: ["**"], check: 1s, followdeletions: true}]`, source.Base))[0]
	awaitPullStatus(t, follower, "alias", http.StatusOK)
	follower.Stop()
	c.Push("app", registrytest.Image("new"), "new")
	c.Push("app", registrytest.Image("good"), "good")
	for _, tag := range []string{"copied", "new"} {
		clitest.MustRun(t, "block", "add", source.Base, "app:"+tag, "--reason", "a worm")
	}
	c.Expect(http.StatusAccepted, "DELETE", "/v2/app/manifests/alias", nil)

	follower.Start()
	follower.Await("/v2/app/manifests/good")
	awaitPullStatus(t, follower, "alias", http.StatusNotFound)
	follower.AwaitFollowStatus("tag new: skipped, because the source blocks it")
	awaitPullStatus(t, follower, "copied", http.StatusForbidden)
	require.Regexp(t, `app@sha256:.* \(follow hq\) +a worm`, follower.Run(0, "block", "list").Out)
	require.Contains(t, bothOutputs(follower.Run(cli.StatusProblems, "block", "rm", "app:copied")), "lift the block there")

	target := clitest.StartSite(t, "single", "")[0]
	require.Regexp(t, `app:new.* is blocked in this registry: a worm`, bothOutputs(target.Run(cli.StatusProblems, "import", source.Base)))
	awaitPullStatus(t, target, "good", http.StatusOK)

	// The target's own block applies too.
	unwanted := c.Push("app", registrytest.Image("unwanted"), "unwanted")
	target.Run(0, "block", "add", string(unwanted.Digest), "--reason", "not here")
	require.Regexp(t, `app:unwanted.* not here`, bothOutputs(target.Run(cli.StatusProblems, "import", source.Base)))
	awaitPullStatus(t, target, "unwanted", http.StatusNotFound)

	source.Stop()
	follower.Stop()
	follower.Start()
	awaitPullStatus(t, follower, "copied", http.StatusForbidden)
	follower.Run(0, "follow", "promote", "hq")
	require.Contains(t, follower.Run(0, "block", "rm", "app:copied").Out, "lifted the block of app@")
	awaitPullStatus(t, follower, "copied", http.StatusOK)
}

func bothOutputs(r clitest.Result) string { return r.Out + r.ErrOut }

func TestDamagedBlocksStopNoOtherPull(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "single", "")[0]
	good := m.API().Push("app", registrytest.Image("good"), "good")
	m.API().Push("app", registrytest.Image("bad"), "bad")
	m.Run(0, "block", "add", "app:bad", "--reason", "a worm")
	m.Stop()
	clitest.WithImageStore(t, m.Data, nil, nil, func(s *images.Store) { servertest.DamageList(t, s.Records(), db.BlocksList) })
	m.Start()
	m.Await("/v2/app/manifests/good")
	m.Status().Rehearse(t, "blocks-unreadable", func(problem.Problem) {
		m.API().Pull("app", "good", good)
		m.API().Expect(http.StatusForbidden, "GET", "/v2/app/manifests/bad", nil)
		clitest.RunProgram(t, nil, "repair", "--accept-loss", "--config", m.Config)
	})
	require.Contains(t, m.Run(0, "block", "list").Out, "a worm")
}

func TestStatusAndUndeleteReportBlockedImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "single", "")[0]
	c := m.API()
	c.Push("app", registrytest.Image("good"), "good")
	c.Push("app", registrytest.Image("bad"), "bad")
	report := func(tag string) {
		c.PostJSON(http.StatusOK, "/ui/running/report", fmt.Sprintf(`{"environment": "production", "hosts": ["registry.test"], "images": ["registry.test/app:%s"]}`, tag))
	}
	report("bad")
	clitest.MustRun(t, "block", "add", m.Base, "app:bad", "--reason", "a worm", "--yes")
	m.Status().Rehearse(t, "running-image-blocked", func(p problem.Problem) {
		require.Contains(t, p.Cause, "app:bad (in production)")
		report("good")
	})

	c.PostJSON(http.StatusOK, "/ui/commands/repository-rm", `{"repository": "app", "yes": true}`)
	require.Contains(t, bothOutputs(m.Run(cli.StatusProblems, "undelete", "app")), "skipped 1 blocked manifest")
	awaitPullStatus(t, m, "good", http.StatusOK)
}
