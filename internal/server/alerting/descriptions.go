package alerting

import (
	_ "embed"
	"strings"
)

// descriptions has a line for each code, with a tab before its meaning. "make generate" copies the
// meanings from docs/reference/problems.md.
//
//go:embed descriptions.txt
var descriptions string

// describe returns the fixed description of a code. It returns "" for a code that only a later
// version knows, which another member of a cluster can report.
func describe(code string) string {
	_, rest, _ := strings.Cut("\n"+descriptions, "\n"+code+"\t")
	description, _, _ := strings.Cut(rest, "\n")
	return description
}
