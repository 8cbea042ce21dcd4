package tokens

import (
	"context"
	"fmt"
)

// Replacement returns the request for a token with the same name, owner, limits, and lifetime as
// the token with the given ID, which may have expired. The caller must complete and check the
// request like any other, but must not replace a Creator of Manager.
//
// It fails with ErrTokenUnknown, or with ErrInvalid if the new token would have other rights.
func (s *Store) Replacement(ctx context.Context, id string) (Request, error) {
	// The error omits the ID, which may be a mistyped secret.
	unknown := fmt.Errorf(`%w; "token list" shows the IDs, and "token create" replaces a revoked token`, ErrTokenUnknown)
	if !isID(id) {
		return Request{}, unknown
	}
	old, err := s.read(ctx, id)
	switch {
	case err != nil:
		return Request{}, err
	case old == nil:
		return Request{}, unknown
	case !isReplacedManually(old.For.Name):
		return Request{}, fmt.Errorf("%w: its rights come from the issuer of %s; sign in again for a new token", ErrInvalid, old.For.Name)
	}
	why, err := s.whyInvalid(ctx, &Token{For: old.For, OwnerCredential: old.OwnerCredential, Created: old.Created, robot: old.robot})
	if err != nil {
		return Request{}, err
	}
	if why != "" {
		return Request{}, fmt.Errorf("%w: it %s; create a new token instead", ErrInvalid, why)
	}
	r := Request{Name: old.Name, For: old.For.Name, Creator: old.Creator}
	if !old.Expires.IsZero() {
		r.Expires = s.opt.Now().Add(old.Expires.Sub(old.Created))
	}
	if old.Limits != nil {
		r.Repositories = old.Limits.Repositories
		for _, action := range old.Limits.Actions {
			r.Actions = append(r.Actions, string(action))
		}
	}
	return r, nil
}
