package main

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// mirror runs a subcommand of "mirror" through the URL, with the token of a user.
func (s *runningSite) mirror(user, command string, args ...string) result {
	s.t.Helper()
	return runCommand(s.t, append([]string{"mirror", command, s.base, "--token-file", filepath.Join(s.dir, user)}, args...)...)
}

// restartWith restarts the registry with a replacement in its configuration.
func (s *runningSite) restartWith(old, replacement string) {
	s.shutDown()
	s.configure(old, replacement)
	require.NoError(s.t, s.start())
}

// requireSameByURL requires a command to end and print the same with a URL as with --config.
func (s *runningSite) requireSameByURL(status int, args string) {
	s.t.Helper()
	words := strings.Fields(args)
	local := runIn(s.t, s.dir, append([]string{"mirror"}, words...)...)
	require.Equal(s.t, status, local.status, "%s: %s", args, local.errOut)
	require.Equal(s.t, local, s.mirror("root", words[0], words[1:]...), args)
}

// The test follows docs/runbooks/hijacked-image.md.
func TestHijackedImageManual(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	var hub *pusher
	s := newRunningSite(t, upstream(t, func(p *pusher) { hub = p }))
	for _, args := range []string{"waiting", "release docker.io/alpine:3"} {
		s.requireSameByURL(cli.StatusUsage, args) // No tag is delayed.
	}
	s.restartWith("check: 1s", "check: 0s, delay: 3d")
	const manifests = "/v2/docker.io/library/alpine/manifests/"
	served := func() digest.Digest { return digest.FromBytes(s.get("ci", manifests+"3")) }
	hijacked := hub.image("library/alpine", "3", "", "a backdoor", nil).Digest
	require.Equal(t, hijacked, served())
	s.report(0, "k8s", "alpine:3")
	fix := hub.image("library/alpine", "3", "", "the fix", nil).Digest
	require.Equal(t, hijacked, served())
	// A pull does not wait long for a slow upstream, so the cache may see the new image later.
	await(t, "the waiting image", func() bool { return strings.Contains(string(s.get("root", "/ui/waiting")), string(fix)) })
	s.requireSameByURL(0, "waiting")
	s.requireSameByURL(0, "waiting --json")

	text := filetest.Read(t, "../../docs/runbooks/hijacked-image.md")
	section := strings.NewReplacer("\n   ", "\n", "https://mirror.example.com", s.base, "sha256:9b2a…", string(hijacked), "sha256:47c1…", string(fix)).Replace(text)
	steps := regexp.MustCompile("(?m)^\\$ elliptics-registry (.*)\n((?:[^$`].*\n)*)").FindAllStringSubmatch(section, -1)
	require.Len(t, steps, 4)
	normalize := func(output string) []string {
		return strings.Fields(regexp.MustCompile(`\d{4}-\S+Z`).ReplaceAllString(output, "TIME"))
	}
	for _, step := range steps {
		r := runCommand(t, append(strings.Fields(step[1]), "--token-file", filepath.Join(s.dir, "root"))...)
		require.Zero(t, r.status, "%s: %s", step[1], r.errOut)
		require.Equal(t, normalize(step[2]), normalize(r.errOut+r.out), step[1])
	}
	require.Eventually(t, func() bool {
		status, body := s.do("ci", "GET", manifests+string(hijacked), "", nil)
		return status == http.StatusForbidden && strings.Contains(string(body), "CVE-2026-1234")
	}, time.Minute, 100*time.Millisecond)
	require.Equal(t, fix, served())

	for args, status := range map[string]int{
		"blocked": 0, "blocked --json": 0, "release docker.io/alpine:3 --json": 0,
		"block shop/app": cli.StatusUsage, "release docker.io/alpine": cli.StatusUsage,
		"block docker.io/app --reason " + strings.Repeat("<", 200): cli.StatusUsage,
		"unblock docker.io/app": cli.StatusProblems, "release docker.io/alpine:4": cli.StatusProblems,
	} {
		s.requireSameByURL(status, args)
	}

	blocked := "docker.io/library/alpine@" + string(hijacked)
	for name, limit := range map[string]string{"puller": "--actions pull", "narrow": "--repositories docker.io/**", "outsider": "--repositories prod/**"} {
		s.write(name, s.token("root "+limit))
	}
	for _, user := range []string{"ci", "puller", "narrow"} {
		s.mirror(user, "unblock", blocked).expectError(t, cli.StatusUsage, "requires the admin permission")
	}
	require.Contains(t, s.mirror("narrow", "blocked").out, blocked)
	require.JSONEq(t, `{"blocked": []}`, s.mirror("outsider", "blocked", "--json").out)
	require.Equal(t, result{out: "unblocked " + blocked + "\n"}, s.mirror("root", "unblock", "docker.io/alpine@"+string(hijacked)))

	s.restartWith("storage: {", "storage: {maintenance: {readonly: {enabled: true}}, ")
	require.Contains(t, s.mirror("root", "block", blocked).message(t), "This registry is read-only; ")
	s.run(0, "mirror block "+blocked) // The refusal advises the local form.
	s.requireSameByURL(0, "blocked")

	audit := filetest.Read(t, filepath.Join(s.dir, "audit.log"))
	for _, action := range []string{"block", "release", "unblock"} {
		require.Contains(t, audit, `"action":"mirror `+action+`","user":"root","client":"127.0.0.1","repository":"docker.io/library/alpine"`)
	}
	require.Contains(t, audit, `"action":"mirror unblock","denied":true,"user":"ci"`)
}

// olderRegistry returns the URL of a registry that lacks every page.
func olderRegistry(t *testing.T) string {
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"error": "There is no such page."}`, http.StatusNotFound)
	}))
	t.Cleanup(older.Close)
	return older.URL
}

func TestMirrorURLMistakes(t *testing.T) {
	t.Parallel()
	older := olderRegistry(t)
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
		r := runCommand(t, append(strings.Fields("mirror "+strings.Replace(c.args, "URL", older, 1)), "--token-file", token)...)
		r.expectError(t, c.status, c.want)
	}
}
