package credentials

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Passwords maps the users of an htpasswd file to their bcrypt hashes.
type Passwords map[string][]byte

// ReadPasswords reads an htpasswd file. It skips invalid lines, so that a mistake locks out only
// one user, and returns descriptions of the first 20 mistakes as problems.
func ReadPasswords(path string) (users Passwords, problems []string, err error) {
	text, err := ReadText(path)
	if err != nil {
		return nil, nil, err
	}
	users = make(Passwords)
	number := 0
	report := func(problem string) {
		if len(problems) < maxProblems {
			problems = append(problems, fmt.Sprintf("%s: line %d %s", path, number, problem))
		}
	}
	for line := range bytes.Lines(text) {
		number++
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		user, hash, ok := bytes.Cut(line, []byte(":"))
		skip := func(reason string) { report("is ignored because it " + reason) }
		switch {
		case !utf8.Valid(line):
			skip("is not valid UTF-8; save the file as UTF-8")
		case !ok:
			skip("has no colon between a user and a hash; correct it, or delete it and run \"user add\"")
		case line[0] == '"' || line[0] == '\'':
			skip("is in quotes; remove them")
		case bytes.HasPrefix(hash, []byte("$$")):
			skip("has $$ in its hash, which is the escape for Compose files; replace each $$ with $")
		case bytes.HasPrefix(hash, []byte(`\$`)):
			skip(`has \$ in its hash, which is the escape for shells; remove the backslashes`)
		case bcryptHash.Match(bytes.TrimSpace(hash)) && !bcryptHash.Match(hash):
			skip("has a space after the colon; remove it")
		case !bcryptHash.Match(hash):
			skip("has no bcrypt hash; set a password with \"user passwd\"")
		default:
			users[string(bytes.TrimSpace(user))] = slices.Clone(hash)
			if anotherHash.Match(hash) {
				report("has more than one user, and only the first can log in; put each user on a separate line")
			}
		}
	}
	return users, problems, nil
}

// ReadNames returns the name at the start of each line of an htpasswd file, even if the line is
// invalid.
func ReadNames(path string) (names []string, err error) {
	text, err := ReadText(path)
	if err != nil {
		return nil, err
	}
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`:;$"'`, r) }
	for line := range strings.Lines(string(text)) {
		if words := strings.FieldsFunc(line, isSeparator); len(words) > 0 {
			names = append(names, words[0])
		}
	}
	return names, nil
}

// IsLineOf reports whether a line of an htpasswd file is the entry of the given user. It does not
// check the line's hash.
func IsLineOf(user string, line []byte) bool {
	before, _, ok := bytes.Cut(line, []byte(":"))
	name := string(bytes.TrimSpace(before))
	return ok && !strings.HasPrefix(name, "#") && name == user
}

// maxProblems limits how many invalid lines of a file are reported.
const maxProblems = 20

// bcryptHash matches a bcrypt hash: a prefix such as $2y$05$, and 53 characters. Any text after the
// hash, such as ":comment", is ignored.
var bcryptHash = regexp.MustCompile(`^\$2[a-z]?\$[0-9]{2}\$[./A-Za-z0-9]{53}`)

// anotherHash matches a colon followed by the start of a hash in any of htpasswd's formats. It
// detects a second user on the same line.
var anotherHash = regexp.MustCompile(`:(\$+[0-9a-z]+\$|\{SHA\})`)
