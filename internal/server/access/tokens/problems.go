package tokens

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

var (
	tokenExpiring  = problem.Define("token-expiring", problem.Warning)
	tokenExpired   = problem.Define("token-expired", problem.Warning)
	creatorRemoved = problem.Define("token-creator-removed", problem.Notice)
)

// ExpiringProblems reports those of the tokens that expire soon. A token must also be in the last
// third of its lifetime, so that a short-lived token is not reported as soon as it is created.
func ExpiringProblems(tokens []Token) []problem.Problem {
	var expiring []string
	hasRobot := false
	for _, t := range tokens {
		if t.ExpiresSoon(time.Now()) && time.Until(t.Expires) < t.Expires.Sub(t.Created)/3 {
			expiring = append(expiring, fmt.Sprintf("%s of %s in %s", t.ID, t.For.Name, problem.Elapsed(t.Expires)))
			hasRobot = hasRobot || IsAnyRobot(t.For.Name)
		}
	}
	if len(expiring) == 0 {
		return nil
	}
	p := tokenExpiring.New("Tokens expire soon: "+problem.Examples(expiring), `Replace each token with "token rotate ID", and then run "token revoke ID".`)
	if hasRobot {
		p = p.WithDeadline()
	}
	return []problem.Problem{p}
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
	if !slices.ContainsFunc(expired, func(t Token) bool { return IsAnyRobot(t.For.Name) }) {
		p = p.AsRefusal()
	}
	return []problem.Problem{p}, err
}

// RemovedCreatorNotices reports the valid robot tokens that a removed user has created.
func (s *Store) RemovedCreatorNotices(ctx context.Context) ([]problem.Problem, error) {
	list, err := s.ListOf(ctx, IsRobot)
	var names []string
	for _, t := range list {
		if t.Ended || t.By == "" || t.By == ByCommand || IsRobot(t.By) {
			continue
		}
		refusal := s.opt.Check(ctx, access.Identity{User: policy.User{Name: t.By}})
		if errors.Is(refusal, access.ErrUnknown) || errors.Is(refusal, access.ErrRefused) {
			names = append(names, fmt.Sprintf("%s of %s, created by %s", t.ID, t.For.Name, t.By))
		}
	}
	if len(names) == 0 {
		return nil, err
	}
	return []problem.Problem{creatorRemoved.New("Robot tokens still work although their creators were removed: "+problem.Examples(names),
		`Replace each token, and run "token revoke ID". Without policy.access, every user can create such tokens.`)}, err
}
