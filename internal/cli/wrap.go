package cli

import (
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

// unbreakable matches a word, or a quoted command with its punctuation. A line break within a
// command would run only its first part when it is pasted.
var unbreakable = regexp.MustCompile(`(?:"[^"]*"|\S)+`)

// Wrap breaks text between words so that it fits the terminal that out writes to, and puts indent
// before each line. A word that is wider than the terminal stays whole.
func Wrap(out io.Writer, indent, text string) string {
	lines := wrapLines(text, terminalWidth(out)-len(indent))
	return indent + strings.Join(lines, "\n"+indent)
}

func wrapLines(text string, width int) (lines []string) {
	for _, word := range unbreakable.FindAllString(text, -1) {
		last := len(lines) - 1
		if last >= 0 && utf8.RuneCountInString(lines[last]+" "+word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}
