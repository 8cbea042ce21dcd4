package tokens

import (
	"context"
	"slices"
	"strings"
	"time"
)

const (
	// recentUse is how long before its expiry a token must have been used to count as in use.
	recentUse = 7 * 24 * time.Hour
	// shortLifetime is the greatest lifetime of a token that is presumably meant for a single job.
	shortLifetime = 24 * time.Hour
)

// isReplacedManually reports whether an owner is a robot or a local user. OIDC users get new tokens
// by signing in.
func isReplacedManually(owner string) bool {
	return IsAnyRobot(owner) || !strings.Contains(owner, ":")
}

// ExpiredInUse returns the expired tokens that a client probably still needs. It omits the tokens
// of OIDC users.
//
// A token is needed if a client has presented it to this Store since it expired. It is also needed
// if it was long-lived, was used shortly before it expired, and has no successor.
func (s *Store) ExpiredInUse(ctx context.Context) (needed []Token, err error) {
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return nil, err
	}
	// Most registries have no expired token, and need not read all tokens.
	expired := make(map[string]bool)
	for e := range list.All() {
		if e.Size != 0 && int64(e.Size) <= s.opt.Now().Unix() && isReplacedManually(string(e.Value)) {
			expired[e.Name] = true
		}
	}
	s.presented.Range(func(id, _ any) bool {
		if name, _ := id.(string); !expired[name] {
			s.presented.Delete(id)
		}
		return true
	})
	if len(expired) == 0 {
		return nil, nil
	}
	all, err := s.listAll(ctx, anyOwner)
	for _, t := range all {
		if expired[t.ID] && s.isNeeded(t, all) {
			needed = append(needed, t)
		}
	}
	return needed, err
}

// isNeeded reports whether a client probably still needs an expired token; see ExpiredInUse.
func (s *Store) isNeeded(t Token, all []Token) bool {
	_, isPresented := s.presented.Load(t.ID)
	wasInUse := t.Expires.Sub(t.Created) > shortLifetime && t.Expires.Sub(t.Used) <= recentUse
	isSuccessor := func(other Token) bool {
		return other.For.Name == t.For.Name && !other.Ended && other.Created.After(t.Created)
	}
	return isReplacedManually(t.For.Name) && (isPresented || wasInUse && !slices.ContainsFunc(all, isSuccessor))
}
