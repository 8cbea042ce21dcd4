package accounts

import (
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// UsersWith returns the accounts and the users of the password file, who hide accounts, by name.
func (s *Snapshot) UsersWith(inFile []string) map[string]policy.User {
	users := make(map[string]policy.User)
	for _, a := range s.All() {
		users[a.Name] = a.User()
	}
	for _, name := range inFile {
		users[name] = policy.User{Name: name}
	}
	return users
}

// CaseWarnings returns a warning for each of the users whose name differs from name only in case.
// Logins do not ignore case, because that would merge existing users.
func CaseWarnings[V any](name string, users map[string]V) (warnings []string) {
	for other := range users {
		if other != name && strings.EqualFold(other, name) {
			warnings = append(warnings, fmt.Sprintf("%s is a separate user, whose name differs only in case", other))
		}
	}
	return warnings
}
