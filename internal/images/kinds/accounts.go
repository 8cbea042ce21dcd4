package kinds

import (
	"fmt"
	"strings"
)

// AccountChange is the reason why a part of an account has ended.
type AccountChange string

// These values are stored, so they must not change.
const (
	AccountRemoved  AccountChange = "removal"
	PasswordChanged AccountChange = "password change"
	GroupRemoved    AccountChange = "group change"
)

// Of returns the value of the entry in db.RevocationsList for this change of an account.
func (c AccountChange) Of(user string) []byte { return fmt.Appendf(nil, "%s:%s", c, user) }

// parseAccountChange reverses AccountChange.Of. It returns false for the revocation of a token.
func parseAccountChange(value []byte) (c AccountChange, user string, ok bool) {
	change, user, ok := strings.Cut(string(value), ":")
	return AccountChange(change), user, ok
}

// command returns the command that repeats the change in another copy of the registry.
func (c AccountChange) command(user string) string {
	switch c {
	case AccountRemoved:
		return "user rm URL " + user
	case GroupRemoved:
		return "user set-groups URL " + user + " GROUP..."
	default:
		return "user invite URL " + user + " --reset"
	}
}
