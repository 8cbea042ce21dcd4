package credentials

import "strings"

// PasswordMistake describes a likely mistake in the content of a password file, or returns "" if
// the password looks normal. The caller prints the description after the file's name.
func PasswordMistake(password string) string {
	switch {
	case password == "":
		return "is empty; write the password into it"
	case password != strings.TrimSpace(password):
		return "has white space around the password; remove it unless it is part of the password"
	case len(password) > 1 && strings.ContainsAny(password[:1], `"'`) && strings.HasSuffix(password, password[:1]):
		return "has quotes around the password; remove them unless they are part of the password"
	}
	return ""
}
