package tokens

import (
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

var passwordChanged = problem.Define("token-password-changed", problem.Warning)

// PasswordChangeProblems reports the tokens that clients have presented to this Store although
// their owners have a new password hash. Regenerating the password file has that effect by
// accident. It omits revoked and expired tokens, and those of removed users.
func (s *Store) PasswordChangeProblems(ctx context.Context) ([]problem.Problem, error) {
	var names []string
	for key := range s.refused.Range {
		id, _ := key.(string)
		t, err := s.read(ctx, id)
		if err != nil {
			return nil, err
		}
		if t == nil || !s.hasNewPassword(ctx, &t.Token) {
			s.refused.Delete(id)
			continue
		}
		names = append(names, fmt.Sprintf("%s of %s", id, t.For.Name))
	}
	slices.Sort(names)
	var list []problem.Problem
	for _, name := range names {
		p := passwordChanged.New("A client still uses a token that is invalid, because its owner's entry in the password file has changed: "+name,
			`If the client should keep its access, give it a new token. Then run "token revoke ID" for the old one.`)
		list = append(list, p.AsRefusal().DismissiblePart(fmt.Sprint([]string{name}), fmt.Sprint(names)))
	}
	return list, nil
}

// hasNewPassword reports whether a token is invalid only because its owner's password has changed.
func (s *Store) hasNewPassword(ctx context.Context, t *Token) bool {
	isExpired := !t.Expires.IsZero() && !s.opt.Now().Before(t.Expires)
	why, _ := s.whyInvalid(ctx, t) // An unreadable password file is a problem of its own.
	return why != "" && !isExpired && s.opt.Check(ctx, access.Identity{User: t.For}) == nil
}
