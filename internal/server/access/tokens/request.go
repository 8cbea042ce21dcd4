package tokens

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Request describes a token that somebody asks for, on the web page or with a command. The fields
// are those of Token, and of its Limits.
type Request struct {
	Name, For, By         string
	Creator               Role
	OwnerCredential       string
	Expires               time.Time
	Repositories, Actions []string // empty means no limit
}

// Token returns the token to pass to Store.Create. It fails with ErrInvalid if the rules do not
// permit the requested lifetime.
func (r Request) Token(rules *policy.Access, now time.Time) (Token, error) {
	t := Token{Name: r.Name, For: policy.User{Name: r.For}, By: r.By, Creator: r.Creator, OwnerCredential: r.OwnerCredential, Expires: r.Expires}
	if len(r.Repositories)+len(r.Actions) > 0 {
		t.Limits = &access.Limits{Repositories: r.Repositories}
		for _, action := range r.Actions {
			t.Limits.Actions = append(t.Limits.Actions, policy.Action(action))
		}
	}
	err := t.LimitLifetime(rules, now)
	return t, err
}
