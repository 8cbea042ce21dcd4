package main

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/statuscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// paste runs the command that ends a line of the output, as a shell would split it.
func paste(t *testing.T, printed clitest.Result, command string) clitest.Result {
	t.Helper()
	line := regexp.MustCompile(`[ "]elliptics-registry (` + command + ` [^")\n]*)`).FindStringSubmatch(printed.Out + printed.ErrOut)
	require.NotNil(t, line, "%+v suggests no %q", printed, command)
	words, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+line[1]).Output()
	require.NoError(t, err)
	return clitest.Run(t, strings.Split(strings.TrimSpace(string(words)), "\n")...)
}

func TestPrintedCommandsWork(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, way := range []string{"locally", "by URL"} {
		t.Run(way, func(t *testing.T) {
			s := newDailySite(t, 1)
			run := s.Locally
			if way == "by URL" {
				token := filetest.Write(t, filepath.Join(s.Dir, "root's $token"), s.Locally("token create --for root").Out)
				run = func(line string) clitest.Result {
					return clitest.Run(t, append(s.Args(line, s.Base), "--token-file", token)...)
				}
			}
			follow := func(printed clitest.Result, command string) clitest.Result {
				r := paste(t, printed, command)
				require.Zero(t, r.Status, "%+v after %+v", r, printed)
				return r
			}
			require.Contains(t, follow(run("du URL"), "ls").Out, "FORMER TAG")
			require.Contains(t, follow(run("rm URL shop/web --dry-run"), "repository rm").Out, "would remove")

			// An undo must not continue with this earlier cleanup.
			require.Zero(t, run("rm URL private/app --untagged").Status)
			clitest.WithImageStore(t, s.Data, time.Now, nil, func(store *images.Store) {
				(&clitest.Pusher{T: t, Store: store}).Image("private/app", "1", "anna", "newest", nil)
			})
			before := s.Stored()
			for _, line := range []string{
				"rm URL shop/app:latest", "rm URL public/base:1", "rm URL shop/app@HEX", "rm URL private/app --untagged", "repository rm URL shop/web --yes",
			} {
				removal := run(line)
				require.NotEqual(t, before, s.Stored(), line)
				follow(removal, "undelete")
				require.Contains(t, paste(t, removal, "undelete").ErrOut, "nothing to restore", line)
				require.Equal(t, before, s.Stored(), line)
			}

			removal := run("rm URL docker.io/alpine:3")
			follow(removal, "mirror block")
			follow(run("undelete URL docker.io/alpine:3"), "mirror unblock")
			follow(removal, "undelete")

			short := regexp.MustCompile(`sha256:(\w{12})`).FindStringSubmatch(run("ls URL docker.io/alpine").Out)[1]
			for _, command := range []string{"mirror block", "mirror unblock"} {
				run(command+" URL docker.io/alpine@"+short).Expect(t, 0)
			}
		})
	}
}

func TestAdviceNamesTheRegistry(t *testing.T) {
	const advice = `Run "fsck --repair", or run "running rm URL staging".`
	registry := target.Registry{Cmd: statuscmd.Status()}
	require.NoError(t, registry.Cmd.Flags().Set("data", "store"))
	require.Equal(t, `Run "elliptics-registry fsck --repair --data store", or run "running rm URL staging".`, registry.CompleteAdvice(advice))
	registry.URL = "https://registry.test"
	require.Equal(t, `Run "fsck --repair", or run "elliptics-registry running rm https://registry.test staging".`, registry.CompleteAdvice(advice))
	require.Equal(t, `run "elliptics-registry user rm https://registry.test sso:Sam"`, registry.CompleteAdvice(`run "user rm 'sso:Sam'"`))
	require.Equal(t, `run "user rm 'sso:Sam Lee'"`, registry.CompleteAdvice(`run "user rm 'sso:Sam Lee'"`), "a name stays one argument")
}
