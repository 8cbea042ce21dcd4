package clitest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
)

// Advice is a command that a message or a runbook tells the operator to run.
type Advice struct {
	words []string // the command's names, followed by its flags and their values
	Err   error    // why the program would reject the command
}

// String returns the command and its flags, without values.
func (a Advice) String() string {
	return strings.Join(slices.DeleteFunc(slices.Clone(a.words), func(w string) bool { return w != strings.ToLower(w) }), " ")
}

var (
	// commandStart matches the text before a command. The first group is set if that text leaves no
	// doubt that a command follows.
	commandStart = regexp.MustCompile("((?:[\"'`]|\\b(?:[Rr]un|see|with) )elliptics-registry |\\b[Rr]un [\"`])|\\b(?:[Rr]un|see|with|use) |[\"`]")
	commandWord  = regexp.MustCompile(`^(?:--)?[A-Za-z][A-Za-z0-9-]*`)
	// otherPrograms lists the other programs whose commands appear in messages and runbooks.
	otherPrograms = []string{"aws", "chown", "docker", "helm", "make", "systemctl", "trivy"}
)

// AdviceIn returns the commands that a text names.
func AdviceIn(root *cobra.Command, text string) (list []Advice) {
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
		if a.Err == nil || certain || known && len(a.words) > 1 {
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
func parseAdvice(root *cobra.Command, words []string) (a Advice, known bool) {
	cmd := root
	for len(words) > 0 {
		i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == words[0] })
		if i < 0 {
			break
		}
		cmd, a.words, words = cmd.Commands()[i], append(a.words, words[0]), words[1:]
	}
	if cmd.HasSubCommands() && (len(words) == 0 || words[0] != "--help") {
		a.Err = fmt.Errorf("%q is not followed by one of its commands", cmd.CommandPath())
		return a, cmd != root
	}
	cmd.InitDefaultHelpFlag()
	for _, word := range words {
		name, isFlag := strings.CutPrefix(word, "--")
		if !isFlag && word != strings.ToUpper(word) { // A word that is neither a flag nor a placeholder ends the command.
			break
		}
		a.words = append(a.words, word)
		if isFlag && cmd.Flag(name) == nil {
			a.Err = fmt.Errorf("%q has no flag %s", cmd.CommandPath(), word)
		}
	}
	return a, true
}

// The tests in this file take their commands from the program's own messages.

// Advised returns the arguments of the last command in the output that begins with the given words.
func Advised(r Result, t *testing.T, prefix string) []string {
	t.Helper()
	for _, a := range slices.Backward(AdviceIn(rootcmd.New(), r.Out+r.ErrOut)) {
		if strings.HasPrefix(a.String(), prefix) {
			require.NoError(t, a.Err)
			return a.words
		}
	}
	require.Failf(t, "the output does not advise "+prefix, "%s%s", r.Out, r.ErrOut)
	return nil
}
