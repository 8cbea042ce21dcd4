package auditsearch

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// Event describes an entry in the audit log.
type Event struct {
	Time   time.Time `json:"time"`
	User   string    `json:"user,omitempty"`
	Client string    `json:"client,omitempty"`
	Action string    `json:"action"`
	Denied bool      `json:"denied,omitempty"`
	Failed bool      `json:"failed,omitempty"` // the action was not denied, but ended with an error
	// The image or the owner of the token.
	What string `json:"what,omitempty"` // the affected repository or image, or the owner of the affected token
	// The repository from which a push was copied.
	From   string `json:"from,omitempty"` // the repository from which a push was copied
	Rule   string `json:"rule,omitempty"`
	Reason string `json:"reason,omitempty"` // why the action was denied
	// The tags of the event.
	//
	// The following fields are those of access.Record too.
	Tags    []string      `json:"tags,omitempty"`
	Digest  digest.Digest `json:"digest,omitempty"`
	Request string        `json:"request,omitempty"` // the ID of the request in the access log
	Token   string        `json:"token,omitempty"`   // the ID of the token that the client has used
	// The password or token of a login or a denial, or the token that was created or revoked, as in
	// token:ID.
	Credential    string   `json:"credential,omitempty"`
	TokenName     string   `json:"token_name,omitempty"`     // the name of the token that was created or revoked
	GroupsAdded   []string `json:"groups_added,omitempty"`   // the groups that a sign-in has added
	GroupsRemoved []string `json:"groups_removed,omitempty"` // the groups that a sign-in has removed
	PushCheck     bool     `json:"push_check,omitempty"`     // the pull was a HEAD request whose token also asked for push
	// The machine that has recorded the event. A single server has no name.
	Machine string `json:"machine,omitempty"`
	Image   string `json:"-"` // REPOSITORY@DIGEST, or "" if the event has no valid one
}

// EventOf returns the event of a record.
func EventOf(r trail.Entry) Event {
	e := Event{
		Time: r.Time, User: r.User, Client: r.Client, Action: r.Action, Denied: r.Denied, Failed: !r.Denied && r.Reason != "",
		What: r.Repository, From: r.From, Rule: r.Rule, Token: r.Token, Credential: r.Credential,
		Machine: r.Machine, Tags: r.Tags, Digest: r.Digest, Request: r.Request,
		TokenName: r.TokenName, GroupsAdded: r.GroupsAdded, GroupsRemoved: r.GroupsRemoved, PushCheck: r.PushCheck,
	}
	if r.Denied {
		e.Reason = r.Reason
	}
	if images.CheckRepository(r.Repository) == nil && images.CheckDigest(r.Digest) == nil {
		e.Image = r.Repository + "@" + string(r.Digest)
	}
	switch {
	case r.Exception != nil:
		e.What = fmt.Sprintf("%s in %s: %s", r.Exception.Target, r.Repository, r.Exception.Reason)
		e.Rule = r.Exception.Rule
	case len(r.Changes) > 0 && r.Team != "":
		e.What = strings.Join(r.Changes, ", ") + ", team " + r.Team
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
	case r.Repository == "":
		e.What = cmp.Or(r.Environment, r.Source, r.Problem)
	}
	return e
}

// Actor names who has acted. An event without a user or a client, such as a reload, is the
// registry's own.
func (e Event) Actor() string {
	if e.Client == "" && e.Request == "" {
		return cmp.Or(e.User, "registry")
	}
	return cmp.Or(e.User, "anonymous")
}

// CredentialToken returns the ID of the token in Credential, or "" if that is not a token.
func (e Event) CredentialToken() string { return access.TokenID(e.Credential) }
