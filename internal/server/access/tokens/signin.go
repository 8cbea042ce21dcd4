package tokens

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// SignedIn records that a person has just signed in with an OIDC issuer. This renews each of the
// person's tokens that has Token.SignIn set: the token gets the groups in person.Groups, and stays
// valid for another SignInLifetime. If the user name had a different owner before, the previous
// owner's tokens are no longer valid.
func (s *Store) SignedIn(ctx context.Context, person access.Identity) error {
	// An administrator without a password must be able to sign in, and free some space.
	ctx, cancel := s.records.Detach(kv.UseReserve(ctx))
	defer cancel()
	name := signInPrefix + person.Name
	return s.records.Retry(ctx, "sign in", name, func(format.Timestamp) error {
		last, err := s.lastSignIn(ctx, person.Name)
		if errors.Is(err, errUnreadable) {
			last, err = new(storedSignIn), nil
		}
		if err != nil {
			return err
		}
		now := storedSignIn{Version: version, At: s.opt.Now().UTC(), Groups: person.Groups, Person: person.Credential}
		switch {
		// No previous sign-in is recorded under this name. The name can still have tokens, because
		// a backup restores tokens but not sign-ins. Assume that this person owns any legacy tokens
		// among them (see storedSignIn.Earlier).
		case last == nil:
			now.Earlier = true
		case last.Person == "":
			now.Earlier = now.At.Sub(last.At) < SignInLifetime
		default:
			now.Earlier = last.Earlier && last.Person == now.Person
		}
		body, err := json.Marshal(now)
		if err != nil {
			return err
		}
		if len(body) > format.InlineLimit || len(person.Name) > maxName {
			return fmt.Errorf("%w: the user name or the list of groups is too long", ErrInvalid)
		}
		return s.records.Save(ctx, name, body)
	})
}

// lastSignIn returns the most recent sign-in under a user name, or nil if there is none.
func (s *Store) lastSignIn(ctx context.Context, name string) (*storedSignIn, error) {
	rec, err := s.records.Read(ctx, signInPrefix+name)
	if err != nil {
		return nil, err
	}
	if !committed(rec) {
		return nil, nil
	}
	last, err := parseSignIn(name, rec)
	return &last, err
}

// checkPerson checks that the identity of a person who has signed in with an OIDC issuer is still
// valid. It fails if a different person has since signed in under the same user name, or if
// Options.Check refuses the user.
func (s *Store) checkPerson(ctx context.Context, id access.Identity) error {
	last, err := s.lastSignIn(ctx, id.Name)
	if err != nil {
		return err
	}
	if last != nil && last.Person != "" && last.Person != id.Credential {
		return fmt.Errorf("%w: %s now belongs to a different person", access.ErrRefused, id.Name)
	}
	return s.opt.Check(ctx, access.Identity{User: id.User})
}

// addSignIn updates t with its owner's last OIDC sign-in. The token gets the groups of that
// sign-in, and expires no later than SignInLifetime after it.
func (s *Store) addSignIn(ctx context.Context, t *Token) error {
	// If no sign-in by the token's owner is recorded, treat the token as expired at the time of its
	// creation.
	end := t.Created
	last, err := s.lastSignIn(ctx, t.For.Name)
	if err != nil {
		return err
	}
	if last != nil && (last.Person == t.OwnerCredential || t.OwnerCredential == "" && last.Earlier) {
		end, t.For.Groups = last.At.Add(SignInLifetime), last.Groups
	}
	if t.Expires.IsZero() || end.Before(t.Expires) {
		t.Expires = end
	}
	return nil
}

// maxPersonal limits the number of personal tokens that a user can have.
const maxPersonal = 50

// limitPersonal revokes the oldest personal tokens of a user who has more than maxPersonal of them.
func (s *Store) limitPersonal(ctx context.Context, name string) error {
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return err
	}
	left := maxPersonal
	for e := range list.ByAge() {
		if e.Dropped() || string(e.Value) != name {
			continue
		}
		left--
		if left >= 0 {
			continue
		}
		if _, err := s.remove(ctx, e.Name); err != nil {
			return err
		}
	}
	return nil
}
