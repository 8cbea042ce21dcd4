package auditsearch

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Event is a record of the audit log, as the pages show it.
type Event struct {
	Time   time.Time `json:"time"`
	User   string    `json:"user,omitempty"`
	Client string    `json:"client,omitempty"`
	Action string    `json:"action"`
	Denied bool      `json:"denied,omitempty"`
	Failed bool      `json:"failed,omitempty"` // the action was not denied, but ended with an error
	What   string    `json:"what,omitempty"`   // the affected repository or image, or the owner of the affected token
	From   string    `json:"from,omitempty"`   // the repository from which a push was copied
	Rule   string    `json:"rule,omitempty"`
	Reason string    `json:"reason,omitempty"` // why the action was denied
	// Token and Credential are those of access.Record.
	Token      string `json:"token,omitempty"`
	Credential string `json:"credential,omitempty"`
	Machine    string `json:"machine,omitempty"` // the member that logged the event; "" outside a cluster
}

func eventOf(r access.Record) Event {
	e := Event{
		Time: r.Time, User: r.User, Client: r.Client, Action: r.Action, Denied: r.Denied, Failed: !r.Denied && r.Reason != "",
		What: r.Repository, From: r.From, Rule: r.Rule, Token: r.Token, Credential: r.Credential,
	}
	if r.Denied {
		e.Reason = r.Reason
	}
	switch {
	case r.Exception != nil:
		e.What = fmt.Sprintf("%s in %s: %s", r.Exception.Target, r.Repository, r.Exception.Reason)
		e.Rule = r.Exception.Rule
	case len(r.Changes) > 0:
		e.What = strings.Join(r.Changes, ", ")
	case r.Role != "":
		e.What = fmt.Sprintf("%s as %s in %s", r.For, r.Role, r.Team)
	case r.Team != "" && r.For != "":
		e.What = r.For + " in " + r.Team
	case r.Team != "":
		e.What = r.Team
	case len(r.Tags) > 0:
		e.What += ":" + strings.Join(r.Tags, ", ")
	case r.Digest != "":
		e.What += "@" + string(r.Digest)
	case len(r.Groups) > 0:
		e.What = r.For + " in " + strings.Join(r.Groups, ", ")
	case r.For != "":
		e.What = r.For
	}
	return e
}

// CredentialToken returns the ID of the token in Credential, or "" if that is not a token.
func (e Event) CredentialToken() string { return access.TokenID(e.Credential) }

// isRoutine reports whether the event is one of the many that periodic jobs cause.
func (e Event) isRoutine() bool {
	return (e.Action == access.Scan || e.Action == access.Report) && !e.Denied && !e.Failed
}

// matches reports whether the event has all of the words, which must be in lower case.
func (e Event) matches(words []string) bool {
	text := strings.ToLower(strings.Join([]string{cmp.Or(e.User, "anonymous"), e.Client, e.Action, e.What, e.From, e.Rule}, " "))
	if e.Denied {
		text += " denied"
	}
	if e.Failed {
		text += " failed"
	}
	for _, word := range words {
		if !strings.Contains(text, word) && !e.hasID(word) {
			return false
		}
	}
	return true
}

// hasID reports whether a word names the event's token or credential. It must be the entire ID,
// because short words, such as "add", would match parts of random IDs.
func (e Event) hasID(word string) bool {
	id := cmp.Or(access.TokenID(word), word)
	return id == e.Token || id == e.CredentialToken() || strings.EqualFold(word, e.Credential)
}
