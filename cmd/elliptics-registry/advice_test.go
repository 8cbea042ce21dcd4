package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
)

// advice is a command that a message or a runbook tells the operator to run.
type advice struct {
	words []string // the command's names, followed by its flags and their values
	err   error    // why the program would reject the command
}

// String returns the command and its flags, without values.
func (a advice) String() string {
	return strings.Join(slices.DeleteFunc(slices.Clone(a.words), func(w string) bool { return w != strings.ToLower(w) }), " ")
}

var (
	// commandStart matches the text before a command. The first group is set if that text leaves no
	// doubt that a command follows.
	commandStart = regexp.MustCompile("((?:[\"'`]|\\b(?:[Rr]un|see|with) )elliptics-registry |\\b[Rr]un [\"`])|\\b(?:[Rr]un|see|with|use) |[\"`]")
	commandWord  = regexp.MustCompile(`^(?:--)?[A-Za-z][A-Za-z0-9-]*`)
	// otherPrograms lists the other programs whose commands appear in messages and runbooks.
	otherPrograms = []string{"aws", "chown", "docker", "helm", "make", "systemctl"}
)

// adviceIn returns the commands that a text names.
func adviceIn(root *cobra.Command, text string) (list []advice) {
	for _, m := range commandStart.FindAllStringSubmatchIndex(text, -1) {
		words := leadingWords(text[m[1]:])
		if len(words) > 0 && words[0] == root.Name() {
			words = words[1:]
		}
		if len(words) == 0 || strings.HasPrefix(words[0], "-") || slices.Contains(otherPrograms, words[0]) {
			continue
		}
		a, known := parseAdvice(root, words)
		certain := m[2] >= 0 || strings.EqualFold(text[m[0]:m[1]], "run ") && known
		if a.err == nil || certain || known && len(a.words) > 1 {
			list = append(list, a)
		}
	}
	return list
}

// leadingWords returns the words of a text up to its first punctuation mark.
func leadingWords(text string) (words []string) {
	for field := range strings.FieldsSeq(text) {
		if strings.HasPrefix(field, "/") {
			field = "PATH"
		}
		word := commandWord.FindString(field)
		if word != "" {
			words = append(words, word)
		}
		if word != field {
			break
		}
	}
	return words
}

// parseAdvice reads a command from the start of a sentence. known is false if the first word is not
// a command.
func parseAdvice(root *cobra.Command, words []string) (a advice, known bool) {
	cmd := root
	for len(words) > 0 {
		i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == words[0] })
		if i < 0 {
			break
		}
		cmd, a.words, words = cmd.Commands()[i], append(a.words, words[0]), words[1:]
	}
	if cmd.HasSubCommands() && (len(words) == 0 || words[0] != "--help") {
		a.err = fmt.Errorf("%q is not followed by one of its commands", cmd.CommandPath())
		return a, cmd != root
	}
	cmd.InitDefaultHelpFlag()
	for _, word := range words {
		name, isFlag := strings.CutPrefix(word, "--")
		if !isFlag && word != strings.ToUpper(word) { // A word that is neither a flag nor a placeholder ends the command.
			break
		}
		if a.words = append(a.words, word); isFlag && cmd.Flag(name) == nil {
			a.err = fmt.Errorf("%q has no flag %s", cmd.CommandPath(), word)
		}
	}
	return a, true
}

// eachMessage calls f for each string in the program's source code. Concatenated strings count as
// one.
func eachMessage(t *testing.T, f func(position, text string)) {
	t.Helper()
	files := token.NewFileSet()
	for _, dir := range []string{"cmd", "internal", "elliptics", "driver"} {
		require.NoError(t, filepath.WalkDir(filepath.Join("../..", dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			ast.Inspect(file, func(n ast.Node) bool {
				text, constant := stringOf(n)
				if constant {
					f(files.Position(n.Pos()).String(), text)
				}
				return !constant
			})
			return nil
		}))
	}
}

func stringOf(n ast.Node) (text string, constant bool) {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(n.Value)
		return text, err == nil
	case *ast.BinaryExpr:
		left, leftConstant := stringOf(n.X)
		right, rightConstant := stringOf(n.Y)
		return left + right, leftConstant && rightConstant
	}
	return "", false
}

// runbooks are the pages that operators follow when something has failed.
var runbooks = []string{
	"guide/06-back-up-and-watch.md", "recipes/cluster-changes.md", "guide/09-cluster.md",
	"runbooks/lost-quorum.md", "runbooks/lost-disk.md", "runbooks/failures.md", "runbooks/two-registries.md",
}

// eachAdvice calls f for each command that a message or a runbook names.
func eachAdvice(t *testing.T, f func(position string, a advice)) {
	t.Helper()
	root := command()
	root.InitDefaultHelpCmd()
	visit := func(position, text string) {
		for _, a := range adviceIn(root, text) {
			f(position, a)
		}
	}
	eachMessage(t, visit)
	for _, page := range runbooks {
		for i, line := range strings.Split(filetest.Read(t, filepath.Join("../../docs", page)), "\n") {
			visit(fmt.Sprintf("docs/%s:%d", page, i+1), strings.Replace(line, "$ elliptics-registry ", "run elliptics-registry ", 1))
		}
	}
}

// Every command and flag that a message or a runbook names exists. With -v, the test lists them.
func TestAdvisedCommandsExist(t *testing.T) {
	t.Parallel()
	n := 0
	eachAdvice(t, func(position string, a advice) {
		n++
		if a.err != nil {
			t.Errorf("%s: %v", position, a.err)
		} else if testing.Verbose() {
			t.Logf("%s: %s", position, a)
		}
	})
	require.Greater(t, n, 150, "advice was found")
}

func TestWrongAdviceIsFound(t *testing.T) {
	t.Parallel()
	for text, wrong := range map[string]bool{
		`run "cluster rejoin --export DIRECTORY" to add it again`: false,
		"Run fsck --digests --repair, then push the image":        false,
		"run fsck --digest":                           true,
		"run cluster repair on that machine":          true,
		`run "gc --now"`:                              true,
		"see elliptics-registry state":                true,
		"delete images, then `garbage-collect --all`": true,
		`use "cluster rejoin --export DIR --force"`:   true,
	} {
		list := adviceIn(command(), text)
		require.Len(t, list, 1, text)
		require.Equal(t, wrong, list[0].err != nil, text)
	}
}
