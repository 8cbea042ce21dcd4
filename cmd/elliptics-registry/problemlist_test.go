package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
)

const problemListIntroduction = `# Problems

<!-- Codes and severities come from: make generate
     That command keeps the last column, which is edited here. -->

These are the codes that [~status~](monitoring.md#status) can report. Its output adds the cause and the remedy. The metric ~elliptics_registry_problems~ has the same codes, except for notices. Codes never change, but later versions add more. A problem can also appear as a notice while it may be deliberate or transient.

| code | severity | meaning |
| --- | --- | --- |
`

// docs/reference/problems.md has a row for each code that the program defines. The messages for
// webhooks have the same meanings, without their links.
func TestProblemList(t *testing.T) {
	const path = "../../docs/reference/problems.md"
	page := filetest.Read(t, path)
	meanings := make(map[string]string)
	for _, row := range regexp.MustCompile("(?m)^\\| `(.+?)` \\| \\w+ \\| (.*) \\|$").FindAllStringSubmatch(page, -1) {
		meanings[row[1]] = row[2]
	}
	var want, descriptions strings.Builder
	link := regexp.MustCompile(`\[(.+?)\]\(.+?\)`)
	want.WriteString(strings.ReplaceAll(problemListIntroduction, "~", "`"))
	byCode := func(a, b problem.Kind) int { return cmp.Compare(a.Code, b.Code) }
	for _, kind := range slices.SortedFunc(slices.Values(problem.Kinds()), byCode) {
		fmt.Fprintf(&want, "| `%s` | %s | %s |\n", kind.Code, kind.Severity, meanings[kind.Code])
		fmt.Fprintf(&descriptions, "%s\t%s\n", kind.Code, link.ReplaceAllString(meanings[kind.Code], "$1"))
		assert.NotEmpty(t, meanings[kind.Code], "write the meaning of %s into its row of docs/reference/problems.md", kind.Code)
	}
	goldentest.Check(t, path, want.String())
	goldentest.Check(t, "../../internal/server/alerting/descriptions.txt", descriptions.String())
}
