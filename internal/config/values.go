package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Each kind of value has a single parser, which is used for configuration files, environment
// variables, and flags alike.

// parseNumber parses an integer in any YAML syntax. It refuses 010, which is 8 in some versions of
// YAML and 10 in others.
func parseNumber(s string) (int64, bool) {
	s = strings.TrimSpace(s)
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		octal, err := strconv.ParseInt(s, 8, 64)
		return n, err != nil || octal == n || !strings.HasPrefix(strings.TrimLeft(s, "+-"), "0")
	}
	if n, err := strconv.ParseInt(s, 0, 64); err == nil { // 1_000, 0x10
		return n, true
	}
	f, err := strconv.ParseFloat(s, 64)
	return int64(f), err == nil && f == math.Trunc(f) && math.Abs(f) < 1<<53
}

// longUnits matches weeks and days, the units that time.ParseDuration lacks.
var longUnits = regexp.MustCompile(`^(?:([0-9]{1,4})w)?(?:([0-9]{1,5})d)?(.*)$`)

// ParseDuration parses a duration such as 90s, 1h30m, 7d, or 2w. It returns false if the text is
// invalid or overflows.
func ParseDuration(s string) (time.Duration, bool) {
	s = strings.Join(strings.Fields(s), "")
	m := longUnits.FindStringSubmatch(s)
	weeks, _ := strconv.Atoi(m[1])
	days, _ := strconv.Atoi(m[2])
	long := time.Duration(7*weeks+days) * 24 * time.Hour
	if m[3] == "" && s != "" {
		return long, 7*weeks+days <= maxDays
	}
	rest, err := time.ParseDuration(m[3])
	if long > 0 && (rest < 0 || strings.HasPrefix(m[3], "+")) {
		return 0, false
	}
	return long + rest, err == nil && 7*weeks+days <= maxDays && long+rest >= rest
}

// maxDays is the largest number of days that fits in a time.Duration.
const maxDays = math.MaxInt64 / int(24*time.Hour)

// Size is a number of bytes.
type Size int64

// ParseSize parses a size such as 512, 10GB, or 10GiB, and returns it in bytes. It returns false if
// the text is invalid or negative.
func ParseSize(s string) (int64, bool) {
	if n, ok := parseNumber(s); ok {
		return n, n >= 0
	}
	// Reject commas: they are decimal points in some countries and thousands separators in others.
	s = strings.TrimSpace(s)
	if s == "" || strings.Contains(s, ",") || s[len(s)-1] <= '9' {
		return 0, false
	}
	n, err := humanize.ParseBytes(s)
	return int64(n), err == nil && n <= math.MaxInt64
}

// kind describes a class of string values. A field selects its kind with its "is" tag.
type kind struct {
	want string
	read func(string) (string, error) // validates and normalizes; nil accepts any text
}

var kinds = map[string]kind{
	"":       {want: "a text"},
	"path":   {"the path of a file", ExpandHome},
	"regexp": {"regular expressions", func(s string) (string, error) { _, err := regexp.Compile(s); return s, unexpectedIf(err != nil) }},
	"url":    {"an address, such as https://example.org", func(s string) (string, error) { return s, unexpectedIf(!isURL(s)) }},
	"level": {"error, warn, info or debug", func(s string) (string, error) {
		s = strings.ToLower(strings.TrimSpace(s))
		if s == "warning" {
			s = "warn"
		}
		return s, unexpectedIf(!slices.Contains(logLevels, s))
	}},
	"words":        {want: "a list, such as [a, b]"},
	"repositories": {"a pattern", readPattern(policy.CheckRepositories)},
	"tags":         {"a pattern", func(s string) (string, error) { s = policy.Unspaced(s); return s, policy.CheckTags(s) }},

	"origins":          {"an origin", func(s string) (string, error) { return s, policy.CheckOrigin(s) }},
	"claims":           {want: "a text"},
	"userrepositories": {"a pattern", readPattern(policy.CheckAccessRepositories)},
	"robots":           {"a pattern", policy.ParseRobots},
	"clients":          {"a user or a group", policy.ParseClient},
}

// readPattern returns a parser for repository patterns. The parser removes the spaces around
// alternatives in braces, and validates the pattern with check. It also returns a warning
// (policy.Caveat) for a misplaced **, as in prod**, or a misplaced dot, underscore, or hyphen, as
// in a..b.
func readPattern(check func(string) error) func(string) (string, error) {
	return func(s string) (string, error) {
		s = policy.Unspaced(s)
		if err := check(s); err != nil {
			return s, err
		}
		return s, cmp.Or(policy.CheckDoubleStar(s), policy.CheckSeparators(s))
	}
}

var logLevels = []string{"error", "warn", "info", "debug"}

// errUnexpected is returned by a parser that has no specific reason for rejecting a value. The user
// then sees a general description of the values that the key accepts.
var errUnexpected = errors.New("unexpected value")

func unexpectedIf(bad bool) error {
	if bad {
		return errUnexpected
	}
	return nil
}

// kindOf returns the kind that an "is" struct tag names. The tag is either a key of the map named
// kinds, or a list of choices such as a|b.
func kindOf(is string) kind {
	k, ok := kinds[is]
	if ok {
		return k
	}
	choices := strings.Split(is, "|")
	last := len(choices) - 1
	return kind{strings.Join(choices[:last], ", ") + " or " + choices[last], func(s string) (string, error) {
		s = strings.ToLower(strings.TrimSpace(s))
		return s, unexpectedIf(s != "" && !slices.Contains(choices, s))
	}}
}

func isURL(s string) bool {
	u, err := url.Parse(s)
	return err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https")
}

// WithoutLogin removes the user name and password from a URL, for display. The URL must be valid.
func WithoutLogin(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.User == nil {
		return address
	}
	u.User = nil
	return u.String()
}

// ExpandHome replaces ~ at the beginning of a path with the home directory, like a shell. It fails
// for the form ~user, and if the home directory is unknown.
//
// As an exception, a path that exists as written is returned unchanged. A version of the program
// that does not expand ~ may have stored its data in a directory that is literally named "~".
func ExpandHome(path string) (string, error) {
	if path != "~" && !strings.HasPrefix(path, "~/") {
		if strings.HasPrefix(path, "~") {
			if _, err := os.Lstat(path); err != nil {
				return path, errors.New("only ~/ is supported, for your home directory; give the full path")
			}
		}
		return path, nil
	}
	if _, err := os.Lstat(path); err == nil {
		return path, nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return path, fmt.Errorf("cannot expand ~: %w; give the full path", err)
	}
	return filepath.Join(home, path[1:]), nil
}
