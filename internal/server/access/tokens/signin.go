package tokens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// GroupChanges compares a sign-in's groups with those of the previous sign-in under the same user
// name. Both lists are sorted.
type GroupChanges struct{ Added, Removed []string }

// without returns the sorted and distinct groups that others lacks.
func without(groups, others []string) []string {
	rest := make(map[string]bool)
	for _, group := range groups {
		rest[group] = true
	}
	for _, group := range others {
		delete(rest, group)
	}
	return slices.Sorted(maps.Keys(rest))
}

// SignedIn records that a person has just signed in with an OIDC issuer. The person's sessions, and
// tokens with Token.SignIn set, get the groups in person.Groups, and the tokens stay valid for
// another SignInLifetime. If the user name had a different owner before, the previous owner's
// sessions and tokens are no longer valid.
//
// It changes nothing if it fails with ErrInvalidOwner. With ErrTooManyGroups, the person loses all
// groups, because the stored ones may be outdated. After any other error, the returned changes may
// still take effect.
func (s *Store) SignedIn(ctx context.Context, person access.Identity) (changes GroupChanges, err error) {
	if len(person.Name) > maxName {
		return changes, fmt.Errorf("%w: the user name has %d bytes; the maximum is %d", ErrInvalidOwner, len(person.Name), maxName)
	}
	// An administrator without a password must be able to sign in, and free some space.
	ctx, cancel := s.records.Detach(kv.UseReserve(ctx))
	defer cancel()
	name := signInPrefix + person.Name
	var tooMany error
	err = s.records.Retry(ctx, "sign in", name, func(format.Timestamp) error {
		last, err := s.lastSignIn(ctx, person.Name)
		if errors.Is(err, errUnreadable) {
			last, err = new(storedSignIn), nil
		}
		if err != nil {
			return err
		}
		now := storedSignIn{Version: version, At: s.opt.Now().UTC(), Groups: person.Groups, GroupsProblem: person.GroupsProblem, Person: person.Credential}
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
		body, err := now.encode()
		if errors.Is(err, ErrTooManyGroups) {
			tooMany = err
			now.Groups = nil
			now.GroupsProblem = "the last sign-in had too many groups to store, so the user has none; let the issuer send fewer"
			body, err = now.encode()
		}
		if err != nil {
			return err
		}
		var before []string
		if last != nil {
			before = last.Groups
		}
		changes = GroupChanges{Added: without(now.Groups, before), Removed: without(before, now.Groups)}
		return s.records.Save(ctx, name, body)
	})
	return changes, cmp.Or(err, tooMany)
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

// noSignIn is the access.Identity.GroupsProblem of a person whose sign-in is missing or damaged.
const noSignIn = "the registry has no record of the last sign-in, so sign in again"

// WithGroups implements access.SignIns. The groups of a token are at most cacheLifetime old.
func (s *Store) WithGroups(ctx context.Context, id access.Identity) (access.Identity, error) {
	ctx = kv.ForCredentials(ctx)
	var groups []string
	problem := noSignIn
	switch token := access.TokenID(id.Credential); {
	case strings.HasPrefix(id.Credential, access.PersonPrefix):
		last, err := s.lastSignIn(ctx, id.Name)
		if err != nil {
			return access.Identity{}, err
		}
		if last != nil && last.Person == id.Credential {
			groups, problem = last.Groups, last.GroupsProblem
		}
	case token != "":
		c, err := s.readCached(ctx, token)
		if err != nil {
			return access.Identity{}, err
		}
		if c.token == nil {
			return access.Identity{}, fmt.Errorf("%w: token %s was revoked", access.ErrRefused, token)
		}
		if !c.token.SignIn && !c.token.isNarrowed {
			return id, nil
		}
		groups, problem = c.token.For.Groups, c.token.groupsProblem
	default:
		return id, nil
	}
	id.Groups = groups
	id.GroupsProblem = problem
	return id, nil
}

// addSignIn updates t with its owner's last OIDC sign-in. The token gets the groups of that
// sign-in, and expires no later than SignInLifetime after it.
func (s *Store) addSignIn(ctx context.Context, t *Token) error {
	// If no sign-in by the token's owner is recorded, treat the token as expired at the time of its
	// creation.
	end := t.Created
	t.For.Groups = nil // Older versions of the program stored a copy in the token.
	last, err := s.lastSignIn(ctx, t.For.Name)
	if err != nil {
		return err
	}
	if last != nil && (last.Person == t.OwnerCredential || t.OwnerCredential == "" && last.Earlier) {
		end = last.At.Add(SignInLifetime)
		t.For.Groups = last.Groups
		t.groupsProblem = last.GroupsProblem
	}
	if t.Expires.IsZero() || end.Before(t.Expires) {
		t.Expires = end
	}
	return nil
}

// narrowGroups removes the groups from an exchanged token that its owner's last sign-in lacks, if
// that sign-in is newer than the token's record.
func (s *Store) narrowGroups(ctx context.Context, t *Token, written format.Timestamp) error {
	last, err := s.lastSignIn(ctx, t.For.Name)
	if err != nil {
		return err
	}
	if last != nil && last.written > written {
		t.For.Groups = without(t.For.Groups, without(t.For.Groups, last.Groups))
		t.groupsProblem = last.GroupsProblem
		t.isNarrowed = true
	}
	return nil
}

// MaxPersonal limits the number of tokens that a user can have from sign-ins.
const MaxPersonal = 50

// LimitPersonal revokes the oldest tokens of a user who has more than MaxPersonal. Even after an
// error, it returns those that it has revoked.
func (s *Store) LimitPersonal(ctx context.Context, name string) (revoked []Token, _ error) {
	ctx, cancel := s.records.Detach(ctx)
	defer cancel()
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return nil, err
	}
	left := MaxPersonal
	for e := range list.ByAge() {
		if e.Dropped() || string(e.Value) != name {
			continue
		}
		left--
		if left >= 0 {
			continue
		}
		if _, err := s.remove(ctx, e.Name); err != nil {
			return revoked, err
		}
		revoked = append(revoked, Token{ID: e.Name, For: policy.User{Name: name}})
	}
	return revoked, nil
}
