package policy

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/bmatcuk/doublestar/v4"
)

// maxPattern limits the length of a pattern, in bytes. No repository name or tag is longer than
// this.
const maxPattern = 512

// Doubt is the error for a pattern or name that is syntactically valid but almost certainly a
// mistake. Earlier versions accepted such values, so a Doubt makes the check-config command fail,
// but does not prevent the registry from starting.
type Doubt string

func (d Doubt) Error() string { return string(d) }

// Caveat is the error for a valid pattern that probably matches fewer names than its author
// intended. It causes only a warning, whereas a Doubt makes the check-config command fail.
type Caveat string

func (c Caveat) Error() string { return string(c) }

var (
	innerBraces = regexp.MustCompile(`\{[^{}]*\}`)
	aroundMarks = regexp.MustCompile(`\s*([{,}])\s*`)
)

// Unspaced removes the spaces around the alternatives in braces, so that {v*, latest} becomes
// {v*,latest}.
func Unspaced(pattern string) string {
	return innerBraces.ReplaceAllStringFunc(pattern, func(braces string) string { return aroundMarks.ReplaceAllString(braces, "$1") })
}

// globCharacters are the characters with a special meaning in a pattern.
const globCharacters = `*?[]{}\`

// prefixDiffers reports whether the literal beginning of a pattern already rules out a name. It is
// much faster than a match.
func prefixDiffers(pattern, name string) bool {
	for i := range min(len(pattern), len(name)) {
		switch pattern[i] {
		case '*', '?', '[', '{', '\\':
			return false
		}
		if pattern[i] != name[i] {
			return true
		}
	}
	return false
}

// checkPattern checks the syntax of a pattern.
func checkPattern(pattern string) error {
	switch {
	case pattern == "":
		return errors.New("an empty pattern matches nothing")
	case len(pattern) > maxPattern:
		return fmt.Errorf("the pattern has %d bytes; the maximum is %d", len(pattern), maxPattern)
	case strings.Count(pattern, "{") > 8:
		return errors.New("more than 8 braces in a pattern: write several patterns")
	case !doublestar.ValidatePattern(pattern):
		return errors.New("check its brackets, braces, and backslashes")
	}
	return nil
}

const (
	digits  = "0123456789"
	letters = "abcdefghijklmnopqrstuvwxyz"
)

// CheckRepositories returns an error if a pattern is invalid or cannot match any repository name.
// The error is a Doubt if the pattern is only suspicious.
func CheckRepositories(pattern string) error {
	if err := checkPattern(pattern); err != nil {
		return err
	}
	host, rest, _ := strings.Cut(pattern, "/")
	switch {
	case strings.Contains(host, ":") && rest != "":
		if name, isURL := strings.CutPrefix(rest, "/"); isURL {
			host, rest, _ = strings.Cut(name, "/")
			if rest != "" && !strings.Contains(host, ":") { // An upstream's name has no port.
				return fmt.Errorf("a pattern is not a URL; write %s for the cache of %s, or %s if that is this registry's address", name, host, rest)
			}
		}
		return fmt.Errorf("omit the registry's address; write %s", rest)
	case strings.Trim(pattern, "/") != pattern || strings.Contains(pattern, "//"):
		return fmt.Errorf("repository names neither begin nor end with a slash; write %s", strings.Join(strings.FieldsFunc(pattern, func(r rune) bool { return r == '/' }), "/"))
	case strings.Contains("._-", pattern[:1]) || strings.Contains(pattern, "/."):
		return errors.New("a component of a repository name cannot start with a dot, an underscore, or a hyphen; * matches any component")
	}
	if strings.Contains(pattern, "/-") || strings.Contains(pattern, "/_") {
		return Doubt("a component of a repository name cannot start with a dot, an underscore, or a hyphen; * matches any component")
	}
	return checkCharacters(pattern, "repository", digits+letters+"._-/")
}

// CheckDoubleStar returns a Caveat (a warning) if ** is only a part of a path component, as in
// prod**. In that position, ** means the same as * and does not match slashes, so the pattern
// matches fewer names than it appears to. Such a pattern is still valid.
func CheckDoubleStar(pattern string) error { return checkDoubleStar("", pattern) }

// checkDoubleStar returns a Caveat if ** is only a part of a path component, as in prod**. The
// message suggests corrected patterns, each of which begins with the given prefix, such as
// "robot:".
func checkDoubleStar(prefix, pattern string) error {
	if !strings.Contains(pattern, "**") {
		return nil
	}
	for _, variant := range expand(pattern) {
		parts := strings.Split(variant, "/")
		for i, part := range parts {
			before, after, found := strings.Cut(part, "**")
			if !found || part == "**" || strings.HasSuffix(before, `\`) {
				continue
			}
			with := func(part string) string {
				return prefix + strings.Join(slices.Concat(parts[:i], []string{part}, parts[i+1:]), "/")
			}
			after = strings.TrimLeft(after, "*")
			deep := "**"
			if before != "" {
				deep = before + "*/" + deep
			}
			if after != "" {
				deep += "/*" + after
			}
			return Caveat(fmt.Sprintf("** matches slashes only as a whole path component; write %s to match them, or else %s", with(deep), with(before+"*"+after)))
		}
	}
	return nil
}

// CheckSeparators returns a Caveat if a valid pattern has a misplaced dot, underscore, or hyphen,
// as in app- or a..b, so that it cannot match any repository name.
func CheckSeparators(pattern string) error {
	for _, variant := range expand(pattern) {
		// Replace each wildcard with "x", and check the resulting name. A letter is valid anywhere
		// in a name, so if this name is invalid, the variant matches no valid name.
		for part := range strings.SplitSeq(wildcard.ReplaceAllString(variant, "x"), "/") {
			if part != "" && !component.MatchString(part) {
				return Caveat(variant + " matches no repository name: a dot, an underscore, or a hyphen must have letters or digits on both sides")
			}
		}
	}
	return nil
}

var wildcard = regexp.MustCompile(`[*?]|\[(?:\\.|[^\]])*\]|\\.`)

// maxVariants limits the number of patterns that expand returns.
const maxVariants = 1024

// expand performs brace expansion on a valid pattern. For example, {a,b}/* becomes a/* and b/*.
func expand(pattern string) (variants []string) {
	for i := 0; i < len(pattern); i++ {
		switch pattern[i] {
		case '\\':
			i++
		case '[':
			i += class(pattern[i:]) - 1
		case '{':
			alternatives, size := braces(pattern[i:])
			for _, a := range alternatives {
				variants = append(variants, expand(pattern[:i]+a+pattern[i+size:])...)
				if len(variants) >= maxVariants {
					return variants[:maxVariants]
				}
			}
			return variants
		}
	}
	return []string{pattern}
}

// CheckTags returns an error if a pattern is invalid or cannot match any tag. The error is a Doubt
// if the pattern is only suspicious.
func CheckTags(pattern string) error {
	if err := checkPattern(pattern); err != nil {
		return err
	}
	if _, tag, _ := strings.CutLast(pattern, ":"); tag != "" && !strings.ContainsAny(pattern, "[{") {
		return fmt.Errorf("omit the repository; write %s", tag)
	}
	if strings.Contains(".-", pattern[:1]) {
		return errors.New("a tag cannot start with a dot or a hyphen; * matches any characters")
	}
	return checkCharacters(pattern, "tag", digits+letters+strings.ToUpper(letters)+"._-")
}

// notRegular is the message for a pattern that looks like a regular expression.
const notRegular = "this is a glob pattern, not a regular expression: * matches any characters"

// checkCharacters checks a pattern against the characters that names may contain. It returns an
// error if the pattern requires any other character, and so can never match. It returns only a
// Doubt if just some alternatives in braces can never match, or if the pattern looks like a regular
// expression.
func checkCharacters(pattern, noun, characters string) error {
	if c, found := unmatched(pattern, characters, false); found {
		return errors.New(whyUnmatched(pattern, c, noun))
	}
	if c, found := unmatched(pattern, characters, true); found {
		return Doubt(whyUnmatched(pattern, c, noun))
	}
	if at := anyAfterText.FindStringIndex(pattern); at != nil {
		before, after := pattern[:at[1]-2], pattern[at[1]:]
		return Doubt(fmt.Sprintf("%s; write %s*%s or, for a dot, %[2]s[.]*%[3]s", notRegular, before, after))
	}
	if regularExpression.MatchString(pattern) {
		return Doubt(notRegular + ", and [0-9] a digit")
	}
	if one := singleAlternative.FindString(pattern); one != "" {
		return Doubt(fmt.Sprintf("braces hold alternatives, as in {a,b}: %s is the same as %s", one, strings.Trim(one, "{}")))
	}
	return nil
}

var (
	// anyAfterText finds a ".*" that was probably meant as a regular expression, as in app.* or
	// app-.*. In a glob, that dot is literal, and names rarely have a dot in such a place. The
	// globs v1.* and *-rc.* are common and correct, so anyAfterText does not match them.
	anyAfterText = regexp.MustCompile(`(?:(?:^|/)[A-Za-z]+|[_-])\.\*`)
	// regularExpression finds two kinds of regular expression syntax in a glob pattern: escapes
	// such as \d, which in a glob matches only the letter d, and repetition counts such as
	// [0-9]{2}.
	regularExpression = regexp.MustCompile(`\\[A-Za-z0-9]|\]\{[0-9]+(?:,[0-9]*)?\}`)
	singleAlternative = regexp.MustCompile(`\{[^{},]*\}`)
)

// whyUnmatched explains why a part of a pattern cannot match any repository name or tag.
func whyUnmatched(pattern, part, noun string) string {
	lower := strings.ToLower(part)
	switch {
	case part == "," || part == " ":
		return "it is one pattern; write several as a list, such as [a, b]"
	case part == "!":
		return "exclusions are not supported; write patterns for the names to match, or use the key except if the rule has one"
	case part == "+":
		return notRegular + `, and no name contains "+", which Helm stores as "_"`
	case len(part) == 1 && strings.ContainsAny(part, "^$()|"):
		return notRegular + ", as in v1.*"
	case noun == "repository" && lower != part && strings.Contains(letters, lower):
		return "repository names are in lower case; write " + strings.ToLower(pattern)
	}
	return fmt.Sprintf("no %s name contains %q", noun, part)
}

// unmatched finds a literal character or a character class in a valid pattern that matches none of
// the given characters.
//
// If anyAlternative is true, one bad alternative in braces is enough: for lower-case names, {a,B}
// is reported because of B. If it is false, braces are reported only if all of their alternatives
// are bad.
func unmatched(pattern, characters string, anyAlternative bool) (part string, found bool) {
	for pattern != "" {
		size := 1
		switch c := pattern[0]; c {
		case '*', '?':
		case '{':
			var alternatives []string
			alternatives, size = braces(pattern)
			for _, a := range alternatives {
				var bad bool
				part, bad = unmatched(a, characters, anyAlternative)
				if bad == anyAlternative {
					break
				}
			}
		case '[':
			size = class(pattern)
			if !anyMatches(pattern[:size], characters) {
				part = pattern[:size]
			}
		default:
			if c == '\\' && len(pattern) > 1 {
				pattern = pattern[1:]
			}
			var r rune
			r, size = utf8.DecodeRuneInString(pattern)
			if !strings.ContainsRune(characters, r) {
				part = pattern[:size]
			}
		}
		if part != "" {
			return part, true
		}
		pattern = pattern[size:]
	}
	return "", false
}

// class returns the length of the character class at the beginning of a pattern.
func class(pattern string) int {
	for i := 1; i < len(pattern); i++ {
		switch pattern[i] {
		case '\\':
			i++
		case ']':
			return i + 1
		}
	}
	return len(pattern)
}

// braces parses the {a,b} expression at the beginning of a pattern, and returns its alternatives
// and its length.
func braces(pattern string) (alternatives []string, size int) {
	depth, from := 0, 1
	for i := 0; i < len(pattern); i++ {
		switch pattern[i] {
		case '\\':
			i++
		case '[':
			i += class(pattern[i:]) - 1
		case '{':
			depth++
		case ',':
			if depth == 1 {
				alternatives, from = append(alternatives, pattern[from:i]), i+1
			}
		case '}':
			depth--
			if depth == 0 {
				return append(alternatives, pattern[from:i]), i + 1
			}
		}
	}
	return alternatives, len(pattern)
}

func anyMatches(class, characters string) bool {
	return strings.ContainsFunc(characters, func(c rune) bool {
		ok, err := doublestar.Match(class, string(c))
		return ok || err != nil // Accept a malformed class here, because checkPattern reports it.
	})
}

// MayOverlap reports whether some name could match both p and the pattern "other". If two patterns
// both have wildcards, it compares only their literal prefixes. A result of false is therefore
// certain, but true may be a false positive.
func (p Patterns) MayOverlap(other string) bool {
	otherStart, otherIsName := literalStart(other)
	if otherIsName {
		return p.Match(other)
	}
	return slices.ContainsFunc(p, func(pattern string) bool {
		start, isName := literalStart(pattern)
		if isName {
			return Patterns{other}.Match(pattern)
		}
		return strings.HasPrefix(start, otherStart) || strings.HasPrefix(otherStart, start)
	})
}

// literalStart returns the literal prefix of a pattern, with which every matching name begins.
// isName is true if the pattern has no wildcards at all.
func literalStart(pattern string) (start string, isName bool) {
	i := strings.IndexAny(pattern, `*?[{\`)
	if i < 0 {
		return pattern, true
	}
	// Remove a trailing slash, because the pattern a/** also matches the name "a".
	return strings.TrimSuffix(pattern[:i], "/"), false
}
