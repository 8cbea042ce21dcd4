//go:build full

package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

// terminals are the kinds of terminal on which long-running commands are tested.
var terminals = []struct {
	name string
	env  []string
	live bool // whether a progress line is expected
}{
	{"terminal", nil, true},
	{"TERM=dumb", []string{"TERM=dumb"}, false},
}

// everywhere runs a command on every kind of terminal, and without a terminal. Each run must leave
// exactly the lines that match the regular expressions in want.
func everywhere(t *testing.T, wantStatus int, want []string, args ...string) {
	t.Helper()
	for _, c := range terminals {
		t.Run(c.name, func(t *testing.T) {
			a := clitest.Screen{Cols: 300, Rows: 24}.Run(t, c.env, args...)
			require.Equal(t, wantStatus, a.Status, a.Raw)
			requireLines(t, want, a.Lines)
			if !c.live {
				require.NotContains(t, a.Raw, "\x1b")
			}
		})
	}
	t.Run("no terminal", func(t *testing.T) {
		r := clitest.RunProgram(t, nil, args...)
		require.Equal(t, wantStatus, r.Status, r.ErrOut)
		requireLines(t, want, strings.Split(strings.TrimSuffix(r.Out+r.ErrOut, "\n"), "\n"))
		require.NotContains(t, r.Out+r.ErrOut, "\x1b")
	})
}

func requireLines(t *testing.T, want, got []string) {
	t.Helper()
	require.Len(t, got, len(want), "%s", strings.Join(got, "\n"))
	for i := range want {
		require.Regexp(t, "^"+want[i]+"$", got[i])
	}
}

// Tables fit a narrow terminal, and other commands accept the shortened digests from these tables.
func TestNarrowTerminal(t *testing.T) {
	t.Parallel()
	dir := clitest.Serving(t, func(p *clitest.Pusher) {
		p.Image("shop/app", "1.0", "anna", "the first app", nil)
		p.Image("shop/app", "1.0", "anna", "the app", nil)
	})
	config := filepath.Join(dir, "registry.yml")
	for cols, want := range map[int]string{80: `^\S+Z  (sha256:[0-9a-f]{12})  anna  available$`, 120: `^\S+Z  (sha256:[0-9a-f]{64})  anna  available$`} {
		seen := clitest.Screen{Cols: cols, Rows: 20}.Run(t, nil, "history", "shop/app:1.0", "--config", config)
		require.Zero(t, seen.Status)
		require.Len(t, seen.Lines, 3)
		m := regexp.MustCompile(want).FindStringSubmatch(seen.Lines[2])
		require.NotNil(t, m, seen.Lines[2])
		clitest.RunIn(t, dir, "undelete", "--dry-run", "shop/app:1.0@"+m[1]).Expect(t, 0)
	}
	require.Regexp(t, `sha256:[0-9a-f]{64}`, clitest.RunIn(t, dir, "history", "shop/app:1.0").Out, "a file has no width")
}
