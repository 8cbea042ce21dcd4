package tokens

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var (
	tokenExpiring = problem.Define("token-expiring", problem.Warning)
	tokenExpired  = problem.Define("token-expired", problem.Warning)
)

// ExpiringProblems reports those of the tokens that expire soon. A token must also be in the last
// third of its lifetime, so that a short-lived token is not reported as soon as it is created.
func ExpiringProblems(tokens []Token) []problem.Problem {
	var expiring []string
	for _, t := range tokens {
		if t.ExpiresSoon(time.Now()) && time.Until(t.Expires) < t.Expires.Sub(t.Created)/3 {
			expiring = append(expiring, fmt.Sprintf("%s of %s in %s", t.ID, t.For.Name, problem.Elapsed(t.Expires)))
		}
	}
	if len(expiring) == 0 {
		return nil
	}
	return []problem.Problem{tokenExpiring.New("Tokens expire soon: "+problem.Examples(expiring), `Replace each token, and then run "token revoke ID".`)}
}

// ExpiredProblems reports the tokens that have expired while they were in use.
func (s *Store) ExpiredProblems(ctx context.Context) ([]problem.Problem, error) {
	expired, err := s.ExpiredInUse(ctx)
	var names []string
	for _, t := range expired {
		names = append(names, fmt.Sprintf("%s of %s", t.ID, t.For.Name))
	}
	if len(names) == 0 {
		return nil, err
	}
	p := tokenExpired.New("Tokens have expired while they were in use: "+problem.Examples(names),
		`Give each client that should keep its access a new token, and then run "token revoke ID" for the old one.`)
	// A person's token often expires on purpose, and its owner sees the refusal.
	if !slices.ContainsFunc(expired, func(t Token) bool { return IsRobot(t.For.Name) }) {
		p = p.AsRefusal()
	}
	return []problem.Problem{p}, err
}
