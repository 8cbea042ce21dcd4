package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
)

// transcripts maps the name of each transcript in the manual to the function that sets up its
// registry. A comment above each transcript gives its name.
var transcripts = map[string]func(p *clitest.Pusher){
	"undelete": func(p *clitest.Pusher) {
		p.Image("shop/app", "1.0", "anna", "the first app", nil)
		app := p.Image("shop/app", "1.0", "anna", "the app", nil)
		p.Image("shop/app", "", "ci", "a signature of the app", &app)
		p.Delete("shop/app", app, "bert")
	},
	"du": func(p *clitest.Pusher) {
		layer := strings.Repeat("a large layer ", 100_000)
		p.Image("shop/app", "1.0", "anna", layer, nil)
		p.Image("shop/app", "2.0", "anna", "the next app", nil)
		p.Image("shop/copy", "1.0", "anna", layer, nil)
		p.Image("tools", "1.0", "anna", strings.Repeat("a tool ", 100_000), nil)
	},
	"retention": func(p *clitest.Pusher) {
		for i := range 4 {
			p.Image("ci/app", fmt.Sprint("nightly-", i+1), "ci", fmt.Sprint("the app of night ", i+1), nil)
		}
	},
}

// The transcripts in the documentation match the program's output.
func TestTranscripts(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("the race detector does not change the output, and makes this test take minutes")
	}
	shown := 0
	for _, page := range []string{"guide/04-everyday-work.md", "guide/05-space-and-retention.md", "reference/retention.md"} {
		shown += play(t, filepath.Join("../../docs", page))
	}
	require.Len(t, transcripts, shown)
}

// play compares the transcripts on a page with the program's output, and returns the number of
// transcripts.
func play(t *testing.T, page string) int {
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?s)<!-- transcript: ([a-z-]+) -->\n```\n(.*?)```").FindAllStringSubmatch(string(text), -1)
	for _, b := range blocks {
		t.Run(b[1], func(t *testing.T) {
			before := transcripts[b[1]]
			require.NotNil(t, before)
			dir, url := clitest.ServingAt(t, before)
			for _, part := range regexp.MustCompile(`(?m)^\$ `).Split(b[2], -1)[1:] {
				command, want, _ := strings.Cut(part, "\n")
				args := strings.Fields(strings.Replace(command, "https://registry.example.com", url, 1))
				require.Equal(t, "elliptics-registry", args[0])
				cmd := clitest.Program(t, nil, args[1:]...)
				cmd.Dir = dir
				out, _ := cmd.CombinedOutput()
				if goldentest.Updating() && steady(want) != steady(string(out)) {
					seen := strings.Replace(part, want, string(out), 1)
					if want == "" {
						seen = part + string(out)
					}
					text = bytes.Replace(text, []byte("$ "+part), []byte("$ "+seen), 1)
					continue
				}
				require.Equal(t, steady(want), steady(string(out)), "the output of %q has changed; %s", command, goldentest.Advice)
			}
		})
	}
	if goldentest.Updating() {
		require.NoError(t, os.WriteFile(page, text, 0o644))
	}
	return len(blocks)
}

// steady removes the parts of the output that differ between runs.
func steady(s string) string {
	s = regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ`).ReplaceAllString(s, "TIME")
	s = regexp.MustCompile(`(?m)^[\d,]+ records, .*`).ReplaceAllString(s, "RECORDS")
	s = regexp.MustCompile(`(?m)^(du|fsck|garbage-collect): .*\n`).ReplaceAllString(s, "") // progress lines, printed only on a slow machine
	return regexp.MustCompile(` +\n`).ReplaceAllString(s, "\n")
}

// The commands "undelete", "history", and "repository" report errors in one line.
func TestUndeleteRefuses(t *testing.T) {
	t.Parallel()
	dir := clitest.Serving(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	for _, c := range []struct {
		status int
		args   string
		want   string
	}{
		{cli.StatusUsage, "undelete Shop", `invalid repository name: "Shop"`},
		{cli.StatusUsage, "undelete shop/app:", `invalid tag: ""`},
		{cli.StatusUsage, "undelete shop/app@sha256:12", `"sha256:12"`},
		{cli.StatusUsage, "undelete", "wrong number of arguments"},
		{cli.StatusUsage, "history shop/app", `"shop/app" names no tag; expected REPOSITORY:TAG`},
		{cli.StatusUsage, "repository rm shop/app:1.0", "invalid repository name"},
		{cli.StatusUsage, "history localhost:5321/shop/app:1.0", "omit the address of the registry: shop/app:1.0"},
		{cli.StatusUsage, "undelete [::1]:5321/shop/app", "omit the address of the registry: shop/app"},
		{cli.StatusUsage, "purge localhost:5321/shop/app@sha256:12", "omit the address of the registry: shop/app@sha256:12"},
		{cli.StatusUsage, "repository rm localhost:5321/app", "omit the address of the registry: app"},
		{cli.StatusUsage, "du localhost:5321/shop", "omit the address of the registry: shop"},
		{cli.StatusUsage, "rm localhost:5321 shop/app --untagged", "if localhost:5321 is the registry, run: elliptics-registry rm https://localhost:5321 shop/app --untagged"},
		{cli.StatusProblems, "undelete shop/app:1.0", "the tag has never pointed to another image"},
		{cli.StatusProblems, "undelete shop/app:2.0", "unknown tag"},
		{cli.StatusProblems, "undelete shop/app", "the repository was not removed"},
		{cli.StatusProblems, "history shop/app:2.0", "unknown tag"},
		{cli.StatusProblems, "repository rm other", "unknown repository"},
	} {
		clitest.RunIn(t, dir, strings.Fields(c.args)...).ExpectError(t, c.status, c.want)
	}
}

// A repeated purge succeeds, and does not claim that the secret content still exists.
func TestPurgeAgain(t *testing.T) {
	t.Parallel()
	var secret v1.Descriptor
	dir := clitest.Serving(t, func(p *clitest.Pusher) { secret = p.Blob("shop/app", "a password") })
	for _, want := range []string{"with its content\nearlier backups .*\n.* garbage-collect --now .*\nthe trash .*", "already deleted"} {
		r := clitest.RunIn(t, dir, "purge", "--yes", "shop/app@"+string(secret.Digest)).Expect(t, 0)
		require.Regexp(t, "^purged blob "+string(secret.Digest)+", "+want+"\n$", r.Out)
	}
}
