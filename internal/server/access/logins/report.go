package logins

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// Report is the result of an import.
type Report struct {
	DryRun   bool      `json:"dry_run"`
	Snapshot string    `json:"snapshot,omitempty"` // "" for an export
	Time     time.Time `json:"time"`               // of the snapshot or the export
	Notes    []string  `json:"notes"`

	// These fields count what the import has added to this registry.
	Revocations  int `json:"revocations"`
	Withdrawals  int `json:"withdrawals"`
	Accounts     int `json:"accounts"`
	Teams        int `json:"teams"`
	Tokens       int `json:"tokens"`
	Exceptions   int `json:"exceptions"`
	TeamSettings int `json:"team_settings,omitempty"` // immutability rules and webhooks

	Blocks []string `json:"blocks,omitempty"` // names the added blocks

	Skipped     []Skip       `json:"skipped"`
	Differences []Difference `json:"differences"`
}

// Skip is a login of the source that was not imported.
type Skip struct {
	Login
	Reason string `json:"reason"`
}

// Difference is a login of this registry that the source lacks, or has in another state.
type Difference struct {
	Login
	OnlyHere bool   `json:"only_here"`
	Command  string `json:"command"` // removes the login from this registry
}

// Kind is the kind of a Login.
type Kind string

// These are the values of Kind.
const (
	Account Kind = "account"
	Team    Kind = "team"
	Member  Kind = "member"
	Token   Kind = "token"
)

// Login names an account, a team, a member of a team, or a token.
type Login struct {
	Kind Kind   `json:"kind"`
	Team string `json:"team,omitempty"`
	User string `json:"user,omitempty"` // the account, the member, or the token's owner
	ID   string `json:"id,omitempty"`   // of a token
}

func accountLogin(name string) Login      { return Login{Kind: Account, User: name} }
func teamLogin(name string) Login         { return Login{Kind: Team, Team: name} }
func memberLogin(team, name string) Login { return Login{Kind: Member, Team: team, User: name} }
func tokenLogin(t *tokens.Token) Login    { return Login{Kind: Token, User: t.For.Name, ID: t.ID} }

func (l Login) String() string {
	switch l.Kind {
	case Account:
		return fmt.Sprintf("the account %q", l.User)
	case Team:
		return fmt.Sprintf("the team %q", l.Team)
	case Member:
		return fmt.Sprintf("the member %q of the team %q", l.User, l.Team)
	default:
		return fmt.Sprintf("the token %s of %q", l.ID, l.User)
	}
}

// removalCommand returns the command that removes the login.
func (l Login) removalCommand() string {
	switch l.Kind {
	case Account:
		return kinds.AccountRemoved.Command(l.User)
	case Team:
		return kinds.TeamRemoved.Command(l.Team)
	case Member:
		return kinds.MemberRemoved.Command(l.Team + " " + l.User)
	default:
		return "token revoke URL " + l.ID
	}
}

func sortedLogins(fingerprints map[Login]string) []Login {
	return slices.SortedFunc(maps.Keys(fingerprints), func(a, b Login) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Team, b.Team), cmp.Compare(a.User, b.User), cmp.Compare(a.ID, b.ID))
	})
}

// compare lists the logins whose fingerprints differ after the import. reasons holds the logins
// that the import has left out. Any other login of the source is missing because it is revoked.
func (r *Report) compare(source, here, reasons map[Login]string) {
	for _, l := range sortedLogins(source) {
		_, exists := here[l]
		isSkipped := !exists || reasons[l] != ""
		if isSkipped && here[l] != source[l] {
			r.Skipped = append(r.Skipped, Skip{l, cmp.Or(reasons[l], removedHere)})
		}
	}
	for _, l := range sortedLogins(here) {
		if theirs, exists := source[l]; theirs != here[l] {
			r.Differences = append(r.Differences, Difference{Login: l, OnlyHere: !exists, Command: l.removalCommand()})
		}
	}
}

// notesOn says what a backup cannot tell about the source's removals.
func notesOn(backup *kinds.Logins) []string {
	notes := []string{"repeat any removals, revocations, and withdrawals that the source has made after that time"}
	if !backup.HasRevocations {
		notes = append(notes, "this backup has no revocations, so what the source has removed stays here, and is only listed")
	}
	if backup.Problems > 0 {
		notes = append(notes, "the source had damaged data when it wrote this snapshot, so logins and revocations may be missing")
	}
	return notes
}
