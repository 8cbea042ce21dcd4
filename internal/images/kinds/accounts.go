package kinds

import (
	"fmt"
	"strings"
)

// AccountChange is the reason why a part of an account or a team has ended.
type AccountChange string

// These values are stored, so they must not change.
const (
	AccountRemoved  AccountChange = "removal"
	PasswordChanged AccountChange = "password change"
	GroupRemoved    AccountChange = "group change"

	// The subject of these changes is "TEAM", "TEAM MEMBER", or "TEAM ID" instead of a user.
	TeamRemoved          AccountChange = "team removal"
	MemberRemoved        AccountChange = "member removal"
	MemberDemoted        AccountChange = "demotion"
	TeamRetentionChanged AccountChange = "retention change"
	TeamRuleRemoved      AccountChange = "immutability removal"
	TeamWebhookRemoved   AccountChange = "webhook removal"
)

// Of returns the value of the entry in db.RevocationsList for this change of an account.
func (c AccountChange) Of(user string) []byte { return fmt.Appendf(nil, "%s:%s", c, user) }

// ParseAccountChange reverses AccountChange.Of. It returns false for the revocation of a token.
func ParseAccountChange(value []byte) (c AccountChange, user string, ok bool) {
	change, user, ok := strings.Cut(string(value), ":")
	return AccountChange(change), user, ok
}

// describe names the change in a sentence.
func (c AccountChange) describe(subject string) string {
	team, member, _ := strings.Cut(subject, " ")
	switch c {
	case TeamRemoved:
		return fmt.Sprintf("the removal of the team %.64q", team)
	case MemberRemoved:
		return fmt.Sprintf("the removal of %.64q from the team %.64q", member, team)
	case MemberDemoted:
		return fmt.Sprintf("the demotion of %.64q in the team %.64q", member, team)
	case TeamRetentionChanged:
		return fmt.Sprintf("the change of the retention rules of the team %.64q", team)
	case TeamRuleRemoved:
		return fmt.Sprintf("the removal of an immutability rule of the team %.64q", team)
	case TeamWebhookRemoved:
		return fmt.Sprintf("the removal of a webhook of the team %.64q", team)
	default:
		return fmt.Sprintf("the %.20s of the account %.64q", c, subject)
	}
}

// Command returns the command that repeats the change in another copy of the registry.
func (c AccountChange) Command(subject string) string {
	team, member, _ := strings.Cut(subject, " ")
	switch c {
	case TeamRemoved:
		return "team rm URL " + team
	case MemberRemoved:
		return "team rm-member URL " + team + " " + quoted(member)
	case MemberDemoted:
		return "team add URL " + team + " " + quoted(member) + " --role ROLE"
	case TeamRetentionChanged:
		return "team retention rm URL " + team + " --all"
	case TeamRuleRemoved:
		return "team immutable rm URL " + subject
	case TeamWebhookRemoved:
		return "team webhook rm URL " + subject
	case AccountRemoved:
		if strings.Contains(subject, ":") {
			subject = quoted(subject)
		}
		return "user rm URL " + subject
	case GroupRemoved:
		return "user set-groups URL " + subject + " GROUP..."
	default:
		return "user invite URL " + subject + " --reset"
	}
}

// quoted quotes a name for a shell, because names at an issuer can have any character.
func quoted(name string) string { return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'" }
