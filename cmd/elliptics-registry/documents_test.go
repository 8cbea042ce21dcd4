package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
)

// documents calls f for each documentation file, and for each script or unit file that runs the
// program.
func documents(t *testing.T, f func(path, text string)) {
	t.Helper()
	const root = "../.."
	for _, dir := range []string{"docs", "deploy", "examples", "README.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md", "UPGRADING-OLDER-BUILDS.md"} {
		require.NoError(t, filepath.WalkDir(filepath.Join(root, dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || slices.Contains([]string{".go", ".json"}, filepath.Ext(path)) {
				return err
			}
			text, err := os.ReadFile(path)
			f(path, string(text))
			return err
		}))
	}
}

var (
	inlineCode = regexp.MustCompile("`[^`]+`")
	console    = regexp.MustCompile("(?m)^ *[$#] .*")
	// unit matches a command line in a systemd unit or crontab, or an example command in a comment.
	unit     = regexp.MustCompile(`(?m)^(?:ExecStart=|[0-9*/ ]+ \* +|# {3}).*`)
	itself   = regexp.MustCompile(`(?:^|[ /])elliptics-registry `)
	ended    = regexp.MustCompile(`[|&;#)>]|\.\s|…`)
	longFlag = regexp.MustCompile(`^\[?--([a-z][a-z0-9-]*)`)
)

// codeOf returns the lines of a document that may be commands.
func codeOf(path, text string) (lines []string) {
	text = strings.ReplaceAll(text, "\\\n", " ")
	if filepath.Ext(path) != ".md" {
		return unit.FindAllString(text, -1)
	}
	for i, part := range strings.Split(text, "```") {
		if i%2 == 0 {
			lines = append(lines, inlineCode.FindAllString(part, -1)...)
		} else {
			lines = append(lines, console.FindAllString(part, -1)...)
		}
	}
	return lines
}

// Every command and flag that the documentation mentions exists.
func TestCommandsInDocuments(t *testing.T) {
	t.Parallel()
	root := rootcmd.New()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	n := 0
	documents(t, func(path, text string) {
		check := func(line string, words []string) {
			cmd, _, err := root.Find(words)
			if err != nil || cmd == root {
				t.Errorf("%s: there is no such command: %s", path, line)
				return
			}
			cmd.InitDefaultHelpFlag()
			for _, word := range words {
				if m := longFlag.FindStringSubmatch(word); m != nil && cmd.Flag(m[1]) == nil {
					t.Errorf("%s: %s has no flag --%s: %s", path, cmd.CommandPath(), m[1], line)
				}
			}
			n++
		}
		for _, code := range codeOf(path, text) {
			line := strings.Join(strings.Fields(strings.Trim(code, "`")), " ")
			for _, after := range itself.Split(line, -1)[1:] {
				words := strings.Fields(ended.Split(after, 2)[0])
				if len(words) > 0 && strings.HasPrefix(words[0], "elliptics-registry") {
					words = words[1:] // the previous word was a directory or user named like the program
				}
				// A path follows the program's name in a command that copies the program.
				if len(words) > 0 && !strings.HasPrefix(words[0], "-") && !strings.HasPrefix(words[0], "/") {
					check(line, words)
				}
			}
			// Match commands written without the program name, such as `fsck --repair`.
			words := strings.Fields(line)
			known := func(c *cobra.Command) bool { return c.Name() == words[0] }
			if len(words) > 1 && strings.HasPrefix(words[1], "--") && slices.ContainsFunc(root.Commands(), known) {
				check(line, words)
			}
		}
	})
	require.Greater(t, n, 50, "commands were found")
}
