package search

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
)

// versionSet is a union of version ranges. The empty set stands for all versions.
type versionSet []versionRange

// versionRange is a set of versions. It is defined either by a common prefix, such as 2.14, or by a
// lower bound, an upper bound, or both.
type versionRange struct {
	prefix       string // the start of a version; may contain wildcards
	lower, upper bound
}

// bound is one end of a range. The zero bound means that the range is open at that end.
type bound struct {
	version   string
	inclusive bool
}

var (
	// constraint matches a version with an optional operator.
	constraint = regexp.MustCompile(`^([<>]=?|=*)((?:v|go)?[\d*](?:[\w.:~+*-]*[\w.*-])?)$`)
	// versionParts splits a version into its epoch, its numbers, and a suffix.
	versionParts = regexp.MustCompile(`^(?:(\d+):)?(?:v|go)?(\d+(?:\.\d+)*)(.*)$`)
)

// parseVersions parses versions such as 2.14 and 2.14.x, and bounds such as <2.15. A lower bound
// and an upper bound that are next to each other, such as >=2.0 <2.15, are combined into one range,
// unless that range would be empty.
func parseVersions(words []string) (set versionSet, err error) {
	for _, word := range words {
		m := constraint.FindStringSubmatch(word)
		if m == nil || isHyphenatedRange(m[2]) {
			return nil, queryError(`%q is not a version or a supported range; after a package, give versions such as "2.14" or ">=2.0 <2.15"`, word)
		}
		operator, version := m[1], m[2]
		for strings.HasSuffix(version, ".x") || strings.HasSuffix(version, ".*") {
			version = version[:len(version)-2]
		}
		limit := bound{version: version, inclusive: strings.HasSuffix(operator, "=")}
		var r versionRange
		switch strings.TrimRight(operator, "=") {
		case "":
			r.prefix = version
		case ">":
			r.lower = limit
		case "<":
			r.upper = limit
		}
		if r.prefix == "" && strings.Contains(version, "*") {
			return nil, queryError("the bound %q cannot have a wildcard", word)
		}
		if len(set) == 0 || !set[len(set)-1].narrow(r) {
			set = append(set, r)
		}
	}
	return set, nil
}

// isHyphenatedRange reports whether a text such as 2.0-2.14.1 is more likely a range than a version
// with a revision, such as 2.36-9.
func isHyphenatedRange(text string) bool {
	first, last, _ := strings.Cut(text, "-")
	major, _, dotted := strings.Cut(first, ".")
	order, _ := compareVersions(first, last)
	return dotted && strings.HasPrefix(last, major+".") && order < 0
}

// narrow intersects r with other, and stores the result in r. One of the two ranges must have only
// a lower bound, such as >=2.0, and the other only an upper bound, such as <2.15. If that is not
// the case, or if the intersection is empty, narrow returns false and leaves r unchanged.
func (r *versionRange) narrow(other versionRange) bool {
	if r.prefix != "" || other.prefix != "" || (r.lower == bound{}) == (other.lower == bound{}) || (r.upper == bound{}) == (other.upper == bound{}) {
		return false
	}
	both := versionRange{lower: cmp.Or(r.lower, other.lower), upper: cmp.Or(r.upper, other.upper)}
	order, known := compareVersions(both.lower.version, both.upper.version)
	if order > 0 || known && order == 0 && !both.upper.inclusive {
		return false
	}
	*r = both
	return true
}

func (s versionSet) includes(version string) bool {
	version = strings.ToLower(version)
	return len(s) == 0 || slices.ContainsFunc(s, func(r versionRange) bool {
		if r.prefix != "" {
			return hasVersionPrefix(version, r.prefix)
		}
		return r.lower.admits(version, +1) && r.upper.admits(version, -1)
	})
}

// admits reports whether a version may satisfy the bound. side is -1 if b is an upper bound, and +1
// if b is a lower bound. If the version cannot be ordered relative to the bound, admits returns
// true, because missing an affected package is worse than listing an unaffected one.
func (b bound) admits(version string, side int) bool {
	if b.version == "" {
		return true
	}
	order, known := compareVersions(version, b.version)
	return !known || order == side || b.inclusive && (order == 0 || hasVersionPrefix(version, b.version))
}

// compareVersions orders two versions by their numbers, such as 2.14.1. If only their suffixes
// differ, the order is unknown, because package formats disagree about suffixes: 1.0-1 follows 1.0
// in Debian, but precedes it in npm.
//
// An epoch, such as the "1:" in 1:2.3, matters only if b has one. If b has an epoch and a has none,
// the order is unknown.
func compareVersions(a, b string) (order int, known bool) {
	x, y := versionParts.FindStringSubmatch(a), versionParts.FindStringSubmatch(b)
	if x == nil || y == nil || x[1] == "" && y[1] != "" {
		return 0, false
	}
	if y[1] != "" {
		order = compareNumbers(x[1], y[1])
	}
	order = cmp.Or(order, compareNumbers(x[2], y[2]))
	return order, order != 0 || x[3] == y[3]
}

// compareNumbers compares two lists of dot-separated decimal numbers, such as 2.14.1. If one list
// is shorter, its missing numbers count as 0.
func compareNumbers(a, b string) int {
	for a != "" || b != "" {
		var x, y string
		x, a, _ = strings.Cut(a, ".")
		y, b, _ = strings.Cut(b, ".")
		x, y = strings.TrimLeft(x, "0"), strings.TrimLeft(y, "0")
		if order := cmp.Or(cmp.Compare(len(x), len(y)), strings.Compare(x, y)); order != 0 {
			return order
		}
	}
	return 0
}

// hasVersionPrefix reports whether a version begins with prefix. A number must match in full, so
// the prefix 2.1 matches 2.1.3 and 2.1-r0, but not 2.14. The prefix may omit the version's epoch,
// such as "1:", or its leading "v" or "go". Trailing zeros are optional, so the prefix 2.1.0 also
// matches the version 2.1.
func hasVersionPrefix(version, prefix string) bool {
	_, withoutEpoch, _ := strings.Cut(version, ":")
	want := strings.TrimPrefix(prefix, "v")
	for _, v := range []string{version, withoutEpoch, strings.TrimPrefix(version, "v"), strings.TrimPrefix(version, "go")} {
		if rest, ok := strings.CutPrefix(v, want); ok && (want == "" || rest == "" || !isDigit(rest[0]) || !isDigit(want[len(want)-1])) {
			return true
		}
		if matches, _ := path.Match(want, v); matches { // A malformed pattern matches nothing.
			return true
		}
	}
	order, known := compareVersions(version, prefix)
	return known && order == 0
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func (s versionSet) String() string {
	var ranges []string
	caveat := ""
	for _, r := range s {
		if r.prefix != "" {
			ranges = append(ranges, "that begins with "+r.prefix)
			continue
		}
		bounds := slices.Concat(r.lower.describe(">"), r.upper.describe("<"))
		ranges = append(ranges, strings.Join(bounds, " and "))
		caveat = " (or one that cannot be compared by its numbers)"
	}
	return "with a version " + strings.Join(ranges, ", or ") + caveat
}

// describe returns the bound as text, such as ">= 2.0". It returns nil for the zero bound, which
// stands for an open end of a range.
func (b bound) describe(operator string) []string {
	switch {
	case b.version == "":
		return nil
	case b.inclusive:
		operator += "="
	}
	return []string{operator + " " + b.version}
}
