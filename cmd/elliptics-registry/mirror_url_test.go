package main

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The test follows docs/runbooks/hijacked-image.md.
func TestHijackedImageManual(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var hub *clitest.Pusher
	s := clitest.NewRunningSite(t, clitest.Upstream(t, func(p *clitest.Pusher) { hub = p }))
	for _, args := range []string{"waiting", "release docker.io/alpine:3"} {
		s.RequireSameByURL(cli.StatusUsage, args) // No tag is delayed.
	}
	s.RestartWith("check: 1s", "check: 0s, delay: 3d")
	const manifests = "/v2/docker.io/library/alpine/manifests/"
	served := func() digest.Digest { return digest.FromBytes(s.Get("ci", manifests+"3")) }
	hijacked := hub.Image("library/alpine", "3", "", "a backdoor", nil).Digest
	require.Equal(t, hijacked, served())
	s.Report(0, "k8s", "alpine:3")
	fix := hub.Image("library/alpine", "3", "", "the fix", nil).Digest
	require.Equal(t, hijacked, served())
	// A pull does not wait long for a slow upstream, so the cache may see the new image later.
	clitest.Await(t, "the waiting image", func() bool { return strings.Contains(string(s.Get("root", "/ui/waiting")), string(fix)) })
	s.RequireSameByURL(0, "waiting")
	s.RequireSameByURL(0, "waiting --json")

	text := filetest.Read(t, "../../docs/runbooks/hijacked-image.md")
	section := strings.NewReplacer("\n   ", "\n", "https://mirror.example.com", s.Base, "sha256:9b2a…", string(hijacked), "sha256:47c1…", string(fix)).Replace(text)
	steps := regexp.MustCompile("(?m)^\\$ elliptics-registry (.*)\n((?:[^$`].*\n)*)").FindAllStringSubmatch(section, -1)
	require.Len(t, steps, 2)
	normalize := func(output string) []string {
		return strings.Fields(regexp.MustCompile(`\d{4}-\S+Z`).ReplaceAllString(output, "TIME"))
	}
	run := func(line string) string {
		return clitest.Run(t, append(strings.Fields(line), "--token-file", filepath.Join(s.Dir, "root"))...).Expect(t, 0).Text()
	}
	blocked := "docker.io/library/alpine@" + string(hijacked)
	require.Equal(t, normalize(steps[0][2]), normalize(run(steps[0][1])))
	require.Contains(t, run("block add "+s.Base+" "+string(hijacked)+" --built-on --reason CVE-2026-1234 --yes"), "without a delay")
	require.Equal(t, normalize(steps[1][2]), normalize(run(steps[1][1])))
	require.Eventually(t, func() bool {
		status, body := s.Do("ci", "GET", manifests+string(hijacked), "", nil)
		return status == http.StatusForbidden && strings.Contains(string(body), "CVE-2026-1234")
	}, time.Minute, 100*time.Millisecond)
	require.Equal(t, fix, served())

	run("block rm " + s.Base + " " + string(hijacked) + " --built-on")
	require.Contains(t, run("mirror block "+s.Base+" "+blocked+" --reason CVE-2026-1234"), "removed it from this registry")
	for args, status := range map[string]int{
		"blocked": 0, "blocked --json": 0, "release docker.io/alpine:3 --json": 0,
		"block shop/app": cli.StatusUsage, "release docker.io/alpine": cli.StatusUsage,
		"block docker.io/app --reason " + strings.Repeat("<", 200): cli.StatusUsage,
		"unblock docker.io/app": cli.StatusProblems, "release docker.io/alpine:4": cli.StatusProblems,
	} {
		s.RequireSameByURL(status, args)
	}

	for name, limit := range map[string]string{"puller": "--actions pull", "narrow": "--repositories docker.io/**", "outsider": "--repositories prod/**"} {
		s.Write(name, s.Token("root "+limit))
	}
	for _, user := range []string{"ci", "puller", "narrow"} {
		s.Mirror(user, "unblock", blocked).ExpectError(t, cli.StatusUsage, "requires the admin permission")
	}
	explained := clitest.Run(t, "check-access", s.Base, "ci", blocked, "--token-file", filepath.Join(s.Dir, "ci"))
	require.Regexp(t, "Every client is refused, because .*CVE-2026-1234", bothOutputs(explained))
	require.Contains(t, s.Mirror("narrow", "blocked").Out, blocked)
	require.JSONEq(t, `{"blocked": []}`, s.Mirror("outsider", "blocked", "--json").Out)
	require.Equal(t, clitest.Result{Out: "unblocked " + blocked + "\nrestored its cached copy\n"}, s.Mirror("root", "unblock", "docker.io/alpine@"+string(hijacked)))

	s.RestartWith("storage: {", "storage: {maintenance: {readonly: {enabled: true}}, ")
	require.Contains(t, s.Mirror("root", "block", blocked).Message(t), "This registry is read-only; ")
	s.Run(0, "mirror block "+blocked) // The refusal advises the local form.
	s.RequireSameByURL(0, "blocked")

	audit := filetest.Read(t, filepath.Join(s.Dir, "audit.log"))
	for _, action := range []string{"block", "release", "unblock"} {
		require.Contains(t, audit, `"action":"mirror `+action+`","user":"root","client":"127.0.0.1","repository":"docker.io/library/alpine"`)
	}
	require.Contains(t, audit, `"action":"mirror unblock","denied":true,"user":"ci"`)
}

func TestMirrorURLMistakes(t *testing.T) {
	t.Parallel()
	older := clitest.OlderRegistry(t)
	token := filetest.Temp(t, "token", "s3cr3t")
	for _, c := range []struct {
		args   string
		status int
		want   string
	}{
		{"block URL docker.io/app", cli.StatusIncomplete, "too old"},
		{"blocked URL", cli.StatusIncomplete, "too old"},
		{"unblock URL", cli.StatusUsage, "[URL] IMAGE"},
		{"release docker.io/app:1", cli.StatusUsage, "need the registry's URL"},
		{"waiting URL --data dir", cli.StatusUsage, "cannot be combined"},
		{"block mirror.example.com docker.io/app", cli.StatusUsage, "https://"},
	} {
		r := clitest.Run(t, append(strings.Fields("mirror "+strings.Replace(c.args, "URL", older, 1)), "--token-file", token)...)
		r.ExpectError(t, c.status, c.want)
	}
}
