package images

import (
	"regexp"
	"strings"
)

// A bare number is not a version, because it may be a build number or a commit.
var versionPattern = regexp.MustCompile(`^(v\d+|\d+\.\d+)($|[._-])`)

// IsVersion reports whether a tag looks like a version number, such as "1.2" or "v2-rc1".
func IsVersion(tag string) bool { return versionPattern.MatchString(tag) }

// CompareVersions compares two tags as version numbers. It compares runs of digits by their numeric
// value, so 1.10 sorts after 1.9. A release sorts after its release candidates.
func CompareVersions(a, b string) int {
	isDigit := func(c byte) bool { return c >= '0' && c <= '9' }
	afterNumber := false
	for a != "" && b != "" {
		if !isDigit(a[0]) || !isDigit(b[0]) {
			if a[0] != b[0] {
				break
			}
			a = a[1:]
			b = b[1:]
			afterNumber = false
			continue
		}
		number := func(s string) (digits, rest string) {
			n := 0
			for n < len(s) && isDigit(s[n]) {
				n++
			}
			return strings.TrimLeft(s[:n], "0"), s[n:]
		}
		var x, y string
		x, a = number(a)
		y, b = number(b)
		afterNumber = true
		if len(x) != len(y) {
			return len(x) - len(y)
		}
		if c := strings.Compare(x, y); c != 0 {
			return c
		}
	}
	// A release such as 1.2 is after 1.2-rc1, and before 1.2.1.
	rank := func(rest string) int {
		switch {
		case !afterNumber:
			return 0
		case rest == "":
			return 1
		case rest[0] == '-' || rest[0] == '_':
			return 0
		}
		return 2
	}
	if c := rank(a) - rank(b); c != 0 {
		return c
	}
	return strings.Compare(a, b)
}
