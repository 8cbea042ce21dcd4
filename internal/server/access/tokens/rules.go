package tokens

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// LimitLifetime applies the maximum token lifetime from policy.robots to a token that is about to
// be created. A token without an expiry gets the maximum lifetime. If the token's expiry exceeds
// the maximum, LimitLifetime fails with ErrInvalid.
func (t *Token) LimitLifetime(rules *policy.Access, now time.Time) error {
	rule := rules.LifetimeRule(t.For.Name)
	switch {
	case rule == nil:
	case t.Expires.IsZero():
		t.Expires = now.Add(rule.Expires)
	case t.Expires.After(now.Add(rule.Expires)):
		return fmt.Errorf("%w: the rule %q in policy.robots limits tokens of %s to %s; create the token with a shorter lifetime, or omit it",
			ErrInvalidLifetime, rule.Name, t.For.Name, policy.Days(rule.Expires))
	}
	return nil
}

// CheckActions fails with ErrInvalid if a new token of a robot would get permissions that nobody
// has named for that robot.
func (r Request) CheckActions(rules *policy.Access) error {
	const text = "%w: %s, so name the actions of a token for %s, such as pull or push (--actions)"
	switch {
	case len(r.Actions) > 0, !IsRobot(r.For):
		return nil
	case rules == nil:
		return fmt.Errorf(text, ErrInvalidActions, "without policy.access, a robot has every permission", r.For)
	case rules.LetsEveryRobotPush():
		return fmt.Errorf(text, ErrInvalidActions, "policy.access lets everybody with a login push", r.For)
	}
	return nil
}

// Warnings returns messages about mismatches between a token and the rules. For example, the token
// may list a permission that no rule gives to its owner, or last longer than the rules allow.
func (t *Token) Warnings(all *policy.Rules) (warnings []string) {
	var patterns []string
	var actions []policy.Action
	if t.Limits != nil {
		patterns, actions = t.Limits.Repositories, t.Limits.Actions
	}
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	for _, pattern := range patterns {
		if err := policy.CheckDoubleStar(pattern); err != nil {
			warn("pattern %q: %s", pattern, err)
		}
	}
	if i := slices.IndexFunc(actions, policy.Action.IsGlobal); i >= 0 && len(patterns) > 0 {
		warn("a token that is restricted to repositories never has the permission %s", actions[i])
	}
	rules := all.Access
	if rules == nil {
		return warnings
	}
	for _, pattern := range patterns {
		team, isOfTeam := rules.TeamName(pattern)
		isNamespace := isOfTeam && pattern == rules.NamespaceOf(team) && !strings.Contains(team, "**")
		if isNamespace && !slices.Contains(patterns, pattern+"/**") {
			warn("pattern %q does not match the repositories below it; for the team's namespace, write %s/**", pattern, pattern)
		}
	}
	if key := all.Privilege(t.For); key != "" && t.Creator == Manager {
		warn("a manager has created the token or its predecessor, so it does not get %s; only an administrator can create one that does", key)
	} else if key != "" && t.mayBeDelegated(rules) {
		warn("the token gets %s, but its creator %s may be only a manager; revoke it, and let an administrator create another", key, t.By)
	}
	if rule := rules.LifetimeRule(t.For.Name); rule != nil && (t.Expires.IsZero() || t.Expires.Sub(t.Created) > rule.Expires+time.Second) {
		warn("the token lasts longer than the %s that the rule %q in policy.robots allows; replace it", policy.Days(rule.Expires), rule.Name)
	}
	if !rules.Names(t.For) && !rules.TeamsMayPermit(t.For, "**", policy.Pull) {
		warn("no rule in policy.access names %s, so the token allows only anonymous access", t.For.Name)
		return warnings
	}
	for _, action := range actions {
		if !slices.ContainsFunc(orAll(patterns), func(pattern string) bool { return rules.MayPermit(t.For, pattern, action) }) {
			warn("no rule in policy.access gives %s the permission %s in the token's repositories", t.For.Name, action)
		}
	}
	for _, pattern := range patterns {
		if !slices.ContainsFunc(Actions, func(a policy.Action) bool { return !a.IsGlobal() && rules.MayPermit(t.For, pattern, a) }) {
			warn("no rule in policy.access gives %s any permission in %s", t.For.Name, pattern)
		}
	}
	return warnings
}

// mayBeDelegated guesses whether a robot's token was created by a manager (see policy.robots)
// rather than by an administrator. The guess is needed only for tokens from older versions of the
// program, which did not store the creator's role. For a token with a stored role, the result is
// always false.
func (t *Token) mayBeDelegated(rules *policy.Access) bool {
	_, isAdmin := rules.Allows(policy.User{Name: t.By}, "", policy.Admin)
	return t.Creator == "" && t.By != "" && t.By != ByCommand && !isAdmin && rules.IsManaged(t.For.Name)
}

func orAll(patterns []string) []string {
	if len(patterns) == 0 {
		return []string{"**"}
	}
	return patterns
}
