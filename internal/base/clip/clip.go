// Package clip shortens texts of unknown length for messages and reports.
package clip

import "strings"

// Text returns s if it has at most limit bytes. Otherwise it returns the valid characters within
// the limit, followed by an ellipsis.
func Text(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "…"
}

// Line is like Text, but first turns s into a single line of valid UTF-8.
func Line(s string, limit int) string {
	return Text(strings.Join(strings.Fields(strings.ToValidUTF8(s, "?")), " "), limit)
}
