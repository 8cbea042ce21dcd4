package cli

import (
	"regexp"
	"strings"
)

// HasScheme reports whether an argument is a URL of any kind, rather than a path.
func HasScheme(source string) bool { return strings.Contains(source, "://") }

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// ShellWord quotes a word for a POSIX shell, if necessary.
func ShellWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
