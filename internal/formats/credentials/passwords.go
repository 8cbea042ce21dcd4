package credentials

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"unicode/utf8"
)

// Passwords are the users of a file that htpasswd has made, each with a hash of
// bcrypt.
type Passwords map[string][]byte

// ReadPasswords reads such a file. It leaves out a line that is no user with a
// hash of bcrypt, so that a mistake in one line locks out only that user, and
// names each of them in ignored.
func ReadPasswords(path string) (users Passwords, ignored []string, err error) {
	text, err := ReadText(path)
	if err != nil {
		return nil, nil, err
	}
	users = make(Passwords)
	number := 0
	for line := range bytes.Lines(text) {
		number++
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		user, hash, ok := bytes.Cut(line, []byte(":"))
		reason := ""
		switch {
		case !ok:
			reason = "has no colon between a user and a password"
		case line[0] == '"' || line[0] == '\'':
			reason = "is in quotes; remove them"
		case !bcryptHash.Match(hash):
			reason = "has no bcrypt password, as htpasswd -B makes it"
		default:
			name := string(bytes.TrimSpace(user))
			users[name] = slices.Clone(hash)
			if _, known := users[fromLatin1(name)]; !known && !utf8.ValidString(name) {
				users[fromLatin1(name)] = users[name]
			}
			continue
		}
		if len(ignored) < maxIgnored {
			ignored = append(ignored, fmt.Sprintf("%s: line %d %s", path, number, reason))
		}
	}
	return users, ignored, nil
}

// fromLatin1 decodes a text that old editors have written.
func fromLatin1(s string) string {
	runes := make([]rune, len(s))
	for i := range len(s) {
		runes[i] = rune(s[i])
	}
	return string(runes)
}

// maxIgnored bounds how many lines of a file are named.
const maxIgnored = 20

// bcryptHash matches $2y$05$ and 53 characters. What follows, such as :comment, counts
// for nothing.
var bcryptHash = regexp.MustCompile(`^\$2[a-z]?\$[0-9]{2}\$[./A-Za-z0-9]{53}`)
