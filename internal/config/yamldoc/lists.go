package yamldoc

import (
	"os"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A list in a configuration is either a YAML sequence, or a string that is split into items, such
// as "a b", "a, b", or "[a, b]". The values of HTTP headers and OIDC claims are not split in this
// way, because one value can contain spaces and commas (see Texts and Claim).

var number = regexp.MustCompile(`^[0-9]+$`)

// ItemSyntax is the syntax of list items, which determines where text is split.
type ItemSyntax int

// The syntaxes of list items.
const (
	Word     ItemSyntax = iota // contains no spaces, commas, or quotes
	Pattern                    // may contain separators in braces, as in {a,b}/*
	FreeText                   // may contain separators anywhere: paths, regular expressions
	// Client is a user or a group in an access rule. Like FreeText, it may contain separators,
	// because an OIDC issuer's groups can have any name.
	Client
	// Claim is the value of an OIDC claim. A string normally counts as one item, even if it
	// contains separators. It is split only if it looks like a YAML sequence ("[a, b]") or a list
	// of numbers ("12, 34").
	Claim
)

// Words reads a list of words.
func Words(n *yaml.Node) ([]string, bool) { return List(n, Word) }

// List reads a list from a YAML sequence, or from a scalar that it splits according to the given
// syntax. It returns false if an item is not a scalar. For the syntaxes Word and Pattern, it also
// returns false if a YAML sequence has an empty item.
func List(n *yaml.Node, item ItemSyntax) (list []string, ok bool) {
	if n.Kind != yaml.SequenceNode {
		s, ok := Text(n)
		return splitList(s, item), ok
	}
	for _, one := range n.Content {
		s, ok := Text(one)
		switch {
		case !ok || item < FreeText && strings.TrimSpace(s) == "":
			return nil, false
		case item >= FreeText:
			list = append(list, s)
		default:
			list = append(list, splitItems(s, item)...)
		}
	}
	return list, true
}

// splitList splits a list that is written as a single string.
func splitList(s string, item ItemSyntax) []string {
	s = strings.TrimSpace(s)
	if item == Claim {
		if n, err := Parse([]byte(s)); err == nil && n != nil && n.Kind == yaml.SequenceNode {
			list, _ := List(n, item)
			return list
		}
		if list := splitItems(s, Word); !slices.ContainsFunc(list, func(word string) bool { return !number.MatchString(word) }) {
			return list
		}
		return []string{s}
	}
	if strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		// Distinguish a pattern such as [0-9] from a list such as [a, b] or ["a"].
		inner := strings.TrimSpace(s[1 : len(s)-1])
		if items := splitItems(inner, item); item == Word || len(items) > 1 || strings.HasPrefix(inner, `"`) || strings.HasPrefix(inner, "'") {
			return items
		}
	}
	if item == FreeText && strings.ContainsAny(s, " ,;") {
		if _, err := os.Stat(s); err == nil { // an existing path with a space, such as /etc/my certificates/ca.pem
			return []string{s}
		}
	}
	return splitItems(s, item)
}

// Separators are the characters between the items of a list.
const Separators = ",; \t\r\n"

// splitItems splits the text of a list into its items, according to the given syntax of an item.
func splitItems(s string, item ItemSyntax) (items []string) {
	if item == Word {
		for _, word := range strings.FieldsFunc(s, func(r rune) bool { return strings.ContainsRune(Separators, r) }) {
			items = append(items, strings.Trim(word, `"'`))
		}
		return items
	}
	open, closing := "{", "}"
	if item >= FreeText {
		open, closing = "([{", ")]}"
	}
	var quote byte
	depth, begin := 0, 0
	end := func(at int) {
		if one := strings.Trim(s[begin:at], Separators); one != "" {
			items = append(items, strings.Trim(one, `"'`))
		}
		begin = at
	}
	for i := range len(s) {
		c := s[i]
		switch {
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case (c == '"' || c == '\'') && strings.Trim(s[begin:i], Separators) == "":
			quote = c
		case strings.IndexByte(open, c) >= 0:
			depth++
		case strings.IndexByte(closing, c) >= 0:
			depth--
		case depth <= 0 && strings.IndexByte(Separators, c) >= 0 && (item == Pattern || separates(s, i) || item == Client && separatesClients(s[begin:i], s[i+1:])):
			end(i)
		}
	}
	end(len(s))
	return items
}

// separates reports whether the separator at s[i] ends a free-text item. White space always ends an
// item. A comma or semicolon ends it only if it is followed by the end of the text, by another
// separator, or by a character that typically starts a path or a regular expression.
func separates(s string, i int) bool {
	if s[i] != ',' && s[i] != ';' {
		return true
	}
	return i+1 == len(s) || strings.IndexByte(Separators+"/~^", s[i+1]) >= 0
}

// ofIssuer matches the prefix of a robot's or an OIDC user's name, such as "robot:" in robot:ci or
// "company:" in company:ann.
var ofIssuer = regexp.MustCompile(`^[a-z0-9-]+:`)

// separatesClients reports whether a comma with no space after it separates two users or groups,
// given the text before and after the comma. For example, the comma in "ann,bob" does. The comma in
// "company:cn=admins,dc=example" does not, because a name from an OIDC issuer may contain commas.
func separatesClients(before, after string) bool {
	return !strings.Contains(before, ":") || strings.HasPrefix(strings.Trim(before, Separators), "robot:") || ofIssuer.MatchString(after)
}

// SplitAtColon finds the first list entry that YAML parsed as a mapping because of a space after
// the colon, such as "group: leads". It returns the entry without that space, or "" if there is no
// such entry.
func SplitAtColon(list *yaml.Node) string {
	for _, entry := range list.Content {
		if entry.Kind == yaml.MappingNode && len(entry.Content) == 2 && entry.Content[1].Value != "" {
			return entry.Content[0].Value + ":" + entry.Content[1].Value
		}
	}
	return ""
}
