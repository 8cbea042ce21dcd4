package revocable

import (
	"encoding/json"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Kind describes a list whose entries a revocation ends.
type Kind struct {
	List string
	// Name identifies the kind in snapshots, and must never change. Accounts and teams have none,
	// because their packages save them together with the tokens.
	Name string
	// ID returns the ID whose revocation ends the entry with the given name.
	ID func(name string) string
	// Parent may be nil. It returns a further ID whose revocation ends an entry, or "".
	Parent func(format.ListEntry) string
	// InExports is set if exports and imports of logins carry the entries.
	InExports bool
	// Restriction names an entry that forbids something, as in "an immutability rule". If a
	// revocation may be lost, restores and repairs keep such entries, and discard all others.
	Restriction string
}

// The kinds of the table.
var (
	Accounts = &Kind{List: db.AccountsList, ID: secondWord, Parent: jsonField("account")}
	Teams    = &Kind{List: db.TeamsList, ID: firstWord, Parent: jsonField("parent")}
	// TeamRetention is not in exports, so that an import starts no deletion in another registry.
	TeamRetention = &Kind{List: db.TeamRetentionList, Name: "team-retention", ID: secondWord}
	TeamImmutable = &Kind{List: db.TeamImmutableList, Name: "team-immutable", ID: firstWord, InExports: true, Restriction: "an immutability rule"}
	TeamWebhooks  = &Kind{List: db.TeamWebhooksList, Name: "team-webhooks", ID: firstWord, InExports: true}
)

var table = []*Kind{Accounts, Teams, TeamRetention, TeamImmutable, TeamWebhooks}

func firstWord(name string) string {
	word, _, _ := strings.Cut(name, " ")
	return word
}

func secondWord(name string) string {
	_, rest, _ := strings.Cut(name, " ")
	return firstWord(rest)
}

// jsonField returns a function that reads a text from the JSON object in an entry's value.
func jsonField(name string) func(format.ListEntry) string {
	return func(e format.ListEntry) string {
		var fields map[string]any
		_ = json.Unmarshal(e.Value, &fields) // An unreadable entry has no parent.
		text, _ := fields[name].(string)
		return text
	}
}
