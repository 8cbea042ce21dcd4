package main

import (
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
