// Package suggest finds the closest known name for a mistyped name, for error messages.
package suggest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
)

// DidYouMean returns the end of an error message about an unknown name. The text suggests the most
// similar known name. If no known name is similar, the text lists all known names.
func DidYouMean(name string, known []string) string {
	if len(known) == 0 {
		return ""
	}
	if best, ok := Nearest(name, known); ok {
		return fmt.Sprintf("; did you mean %s?", best)
	}
	sorted := slices.Sorted(slices.Values(known))
	return "; known are " + strings.Join(sorted, ", ")
}

// Nearest returns the known name that is most similar to the given name. It returns false if no
// known name is similar enough.
func Nearest(name string, known []string) (string, bool) {
	if len(known) == 0 {
		return "", false
	}
	best := slices.MinFunc(known, func(a, b string) int { return distance(name, a) - distance(name, b) })
	d := distance(name, best)
	// Accept the best match only if its edit distance d is within both of these limits:
	//   - Two edits, or a third of the name's length if that is more.
	//   - Half of the name's length, so that "ls" is not taken for a typo of "rm".
	//
	// Typos rarely change the first letter, so a matching first letter counts twice in the second
	// limit. "led" is thus a typo of "leads", but "foo" is not a typo of "log".
	letters := len(name)
	if name != "" && strings.EqualFold(name[:1], best[:1]) {
		letters++
	}
	return best, d <= max(2, len(name)/3) && 2*d <= letters
}

func distance(a, b string) int {
	return levenshtein.ComputeDistance(strings.ToLower(a), strings.ToLower(b))
}

// Slip returns the known name that differs from the given name by a single typo: one letter is
// missing, wrong, or extra, or two letters are swapped. A plural is a different word, not a typo.
func Slip(name string, known []string) (string, bool) {
	for _, k := range known {
		if !strings.EqualFold(name+"s", k) && !strings.EqualFold(name, k+"s") && (distance(name, k) == 1 || swapped(strings.ToLower(name), strings.ToLower(k))) {
			return k, true
		}
	}
	return "", false
}

// swapped reports whether b is a with two adjacent characters swapped.
func swapped(a, b string) bool {
	for i := 1; i < len(a) && len(a) == len(b); i++ {
		if a[i-1] != b[i-1] {
			return a[i-1] == b[i] && a[i] == b[i-1] && a[i+1:] == b[i+1:]
		}
	}
	return false
}
