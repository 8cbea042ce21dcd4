//go:build full

package clitest

import (
	"regexp"
	"strings"
	"testing"

	"charm.land/cvt"
	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
)

// Screen is an emulated terminal of a given size.
type Screen struct {
	Cols, Rows int
	// InterruptAt is a regular expression. If it is set, Ctrl-C is pressed when a progress line
	// first matches it.
	InterruptAt string
}

// after is the result of a run on a terminal. It holds the exit status and the terminal's final
// contents.
type after struct {
	Status int
	Lines  []string // without trailing empty lines
	Raw    string   // the raw bytes written to the terminal
}

// liveLine matches the start of a progress line. No result line starts with the name of a command.
var liveLine = regexp.MustCompile(`^(fsck|scrub|import-v1|garbage-collect)\b`)

// cursorUp is the escape sequence that precedes each redraw of the progress line.
const cursorUp = "\x1b[1A"

// Run runs the program on the terminal. It checks throughout that there is at most one progress
// line, with nothing below it.
func (s Screen) Run(t *testing.T, env []string, args ...string) after {
	t.Helper()
	cmd := Program(t, env, args...)
	f, err := pty.StartWithSize(cmd, &pty.Winsize{Rows: uint16(s.Rows), Cols: uint16(s.Cols)})
	require.NoError(t, err)
	defer f.Close()
	terminal := cvt.NewEmulator(s.Cols, s.Rows)
	defer terminal.Close()
	var a after
	var raw strings.Builder
	waiting := s.InterruptAt != ""
	chunk := make([]byte, 64<<10)
	for {
		n, err := f.Read(chunk)
		raw.Write(chunk[:n])
		// On a busy machine, one read may contain several redraws.
		for i, piece := range strings.Split(string(chunk[:n]), cursorUp) {
			if i > 0 {
				piece = cursorUp + piece
			}
			_, werr := terminal.Write([]byte(piece))
			require.NoError(t, werr)
			lines := visible(terminal)
			if n := len(lines); n > 0 && lines[n-1] == "^C" { // the terminal's echo
				lines = lines[:n-1]
			}
			for i, l := range lines {
				if liveLine.MatchString(l) {
					if waiting && regexp.MustCompile(s.InterruptAt).MatchString(l) {
						_, _ = f.Write([]byte{3})
						waiting = false
					}
					require.Equal(t, len(lines)-1, i, "progress is the last line:\n%s", strings.Join(lines, "\n"))
				}
			}
		}
		if err != nil { // the program has ended
			break
		}
	}
	a.Status = ExitStatus(t, cmd.Wait())
	a.Lines, a.Raw = visible(terminal), raw.String()
	require.False(t, waiting, "no progress line matches %s:\n%s", s.InterruptAt, a.Raw)
	require.NotContains(t, a.Raw, "\x1b[3", "no colours")
	return a
}

// visible returns the text on a terminal, including the scrollback.
func visible(terminal *cvt.Emulator) (lines []string) {
	for y := range terminal.ScrollbackLen() {
		var b strings.Builder
		for x := range terminal.Width() {
			if c := terminal.ScrollbackCellAt(x, y); c != nil {
				b.WriteString(c.Content)
			}
		}
		lines = append(lines, strings.TrimRight(b.String(), " "))
	}
	for l := range strings.Lines(terminal.String()) {
		lines = append(lines, strings.TrimRight(l, " \r\n"))
	}
	for len(lines) > 0 && lines[len(lines)-1] == "" {
		lines = lines[:len(lines)-1]
	}
	return lines
}
