package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/mirrorcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Upstream images can be prefetched and blocked from the command line while the registry is
// running.
func TestMirror(t *testing.T) {
	longtest.Skip(t)
	waits := 0
	before := mirrorcmd.AwaitBlocks
	t.Cleanup(func() { mirrorcmd.AwaitBlocks = before })
	mirrorcmd.AwaitBlocks = func(context.Context) error { waits++; return nil }
	var app digest.Digest
	address := clitest.Upstream(t, func(p *clitest.Pusher) {
		app = p.Image("library/app", "1.0", "", "the app", nil).Digest
		p.Image("library/app", "latest", "", "the app", nil)
		p.Image("team/app", "1.0", "", "another app", nil)
	})
	dir := clitest.Serving(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "pushed", nil) })
	s := &clitest.Site{T: t, Dir: dir}
	clitest.RunIn(t, dir, "mirror", "pull", "docker.io/app").ExpectError(t, cli.StatusUsage, "set REGISTRY_MIRROR_REGISTRIES=")
	audit := s.EnableAudit()
	s.Configure("", fmt.Sprintf("mirror: {registries: [{name: docker.io, url: '%s', repositories: ['library/*', 'team/*']}]}\n", address))
	run := func(args string) string { return clitest.InStore(t, dir, strings.Fields(args)...) }

	require.Equal(t, "docker.io/app: "+string(app)+", 1 manifest, 9 B\n", run("mirror pull docker.io/app"))
	require.Contains(t, run("ls docker.io/library/app"), "latest")
	require.Contains(t, run("history docker.io/app:latest"), string(app))
	require.Contains(t, run("rm docker.io/app:latest"), "\nit is mirrored, so the next pull fetches it again; to keep it out: elliptics-registry mirror block docker.io/library/app:latest --config ")
	run("undelete docker.io/app:latest")
	pulled := registrytest.Decode[mirrorcmd.MirrorPullReport](t, run("mirror pull --json --platform linux/amd64,linux/arm64 docker.io/app:1.0 docker.io/team/app:1.0"))
	require.Len(t, pulled.Images, 2)
	r := clitest.RunIn(t, dir, "mirror", "pull", "docker.io/app:none", "docker.io/team/app:1.0").Expect(t, cli.StatusProblems)
	require.Equal(t, 2, strings.Count(r.Out, "\n"), r.Out)
	require.Contains(t, r.Out, "docker.io/app:none: unknown manifest in the upstream registry\n")
	require.Contains(t, r.ErrOut, "cannot fetch 1 image")

	require.Equal(t, "blocked docker.io/library/app:1.0\nblocked "+string(app)+", which it points to\nremoved it from this registry\n",
		run("mirror block docker.io/app:1.0 --reason CVE-2026-1234"))
	require.NotContains(t, run("ls"), "docker.io/library/app")
	// A repeated block keeps the digest, although the tag is no longer cached.
	require.Contains(t, run("mirror block docker.io/app:1.0 --reason CVE-2026-1234"), string(app))
	for _, name := range []string{"docker.io/app:1.0", "docker.io/app:latest", "docker.io/app@" + string(app)} {
		r := clitest.RunIn(t, dir, "undelete", name)
		r.ExpectError(t, cli.StatusProblems, "docker.io/library/app:1.0 is blocked in this registry: CVE-2026-1234 (to allow it: elliptics-registry mirror unblock docker.io/library/app:1.0 --config ")
	}
	for _, name := range []string{"docker.io/app:1.0", "docker.io/library/app:latest", "docker.io/app@" + string(app)} {
		r := clitest.RunIn(t, dir, "mirror", "pull", name).Expect(t, cli.StatusProblems)
		require.Contains(t, r.Out, "docker.io/library/app:1.0 is blocked in this registry: CVE-2026-1234")
	}
	require.Equal(t, "blocked docker.io/team/app\nremoved it from this registry\n", run("mirror block docker.io/team/app"))
	require.Equal(t, "blocked docker.io/team/none\nnothing was cached under this name\n", run("mirror block docker.io/team/none"))
	require.Equal(t, 4, waits)
	require.Regexp(t, `^IMAGE +SINCE +BY +REASON\ndocker.io/library/app:1.0 +\S+Z +\(\S+\) +CVE-2026-1234\ndocker.io/team/app .*\ndocker.io/team/none .*\n$`, run("mirror blocked"))
	for _, check := range []string{"fsck", "scrub"} {
		run(check)
	}
	require.Equal(t, "unblocked docker.io/library/app:1.0\nrestored its cached copy\n", run("mirror unblock docker.io/app:1.0"))
	run("mirror pull docker.io/app:1.0")
	list := registrytest.Decode[mirroradmin.BlockList](t, run("mirror blocked --json"))
	require.Len(t, list.Blocked, 2)
	require.NotContains(t, run("mirror blocked --json"), "removed")
	lines := filetest.Read(t, audit)
	require.Regexp(t, `(?s)"action":"mirror block",.*"repository":"docker.io/library/app".*"action":"mirror unblock",`, lines)

	for _, c := range []struct {
		args   string
		status int
		want   string
	}{
		{"mirror pull shop/app", cli.StatusUsage, "shop/app is not mirrored: begin its name with one of mirror.registries, such as docker.io/library/alpine"},
		{"mirror pull docker.io/other/app", cli.StatusUsage, "not among the repositories listed for docker.io"},
		{"mirror pull docker.io/App", cli.StatusUsage, "expected an image, such as docker.io/library/alpine:3"},
		{"mirror pull docker.io/app --platform amd64", cli.StatusUsage, `--platform: "amd64" is not a platform; expected one such as linux/amd64`},
		{"mirror pull docker.io/app --wait 1m", cli.StatusUsage, "--wait needs the registry's URL"},
		{"mirror block shop/app", cli.StatusUsage, "shop/app is not mirrored"},
		{"mirror block docker.io/app --reason " + strings.Repeat("x", 201), cli.StatusUsage, "the maximum is 200"},
		{"mirror unblock docker.io/library/app:1.0", cli.StatusProblems, "docker.io/library/app:1.0: the image is not blocked"},
	} {
		clitest.RunIn(t, dir, strings.Fields(c.args)...).ExpectError(t, c.status, c.want)
	}
}

func TestMirrorRelease(t *testing.T) {
	var hub *clitest.Pusher
	address := clitest.Upstream(t, func(p *clitest.Pusher) { hub = p })
	s := clitest.NewSite(t, "")
	s.Serve()
	audit := s.EnableAudit()
	s.Configure("", fmt.Sprintf("mirror: {registries: [{name: docker.io, url: '%s', delay: 0s}]}\n", address))
	require.Contains(t, s.Run(cli.StatusUsage, "mirror waiting"), "set delay in an entry of mirror.registries")

	s.Configure("delay: 0s", "delay: 3d")
	first := string(hub.Image("library/app", "1", "", "the app", nil).Digest)
	require.Contains(t, s.Run(cli.StatusProblems, "mirror release docker.io/app:1"), "no such image waits")
	require.JSONEq(t, `{"images": []}`, s.Run(0, "mirror waiting --json"))
	require.Contains(t, s.Run(0, "mirror pull docker.io/app:1"), first)
	fix := string(hub.Image("library/app", "1", "", "the fix", nil).Digest)
	require.Contains(t, s.Run(0, "mirror pull docker.io/app:1"), first)
	require.Regexp(t, `^TAG +SERVED +WAITING +UNTIL\ndocker.io/library/app:1 .*`+first[7:19]+`.*`+fix[7:19]+`.*Z\n$`, s.Run(0, "mirror waiting"))
	list := registrytest.Decode[mirroradmin.WaitingList](t, s.Run(0, "mirror waiting --json"))
	require.Equal(t, 72*time.Hour, list.Images[0].Until.Sub(list.Images[0].Since))

	require.Contains(t, s.Run(cli.StatusUsage, "mirror release docker.io/app"), "name the tag")
	require.Contains(t, s.Run(cli.StatusUsage, "mirror release shop/app:1"), "is not mirrored")
	require.Contains(t, s.Run(0, "mirror release docker.io/app:1@"+fix[7:19]), "docker.io/library/app:1 now serves "+fix+"\n")
	require.Contains(t, s.Run(0, "mirror release --json docker.io/app:1@"+fix), fix)
	require.Contains(t, s.Run(0, "ls --json docker.io/library/app"), fix)
	require.JSONEq(t, `{"images": []}`, s.Run(0, "mirror waiting --json"))
	s.Run(0, "fsck")
	require.Regexp(t, `"action":"mirror release",.*`+fix, filetest.Read(t, audit))
}
