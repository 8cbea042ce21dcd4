package policy

import (
	"slices"
	"strings"
	"time"
)

// RobotRule lets users manage the tokens of certain robot accounts, and limits the lifetime of
// these tokens. The access rules still decide what the robots may do.
type RobotRule struct {
	Name string
	// Robots are patterns for the names of robots, without the prefix "robot:".
	Robots Patterns
	// Managers may create, list, and revoke the robots' tokens. The syntax is that of
	// AccessRule.Pull.
	Managers []string
	// Expires is the maximum lifetime of a new token. Zero means no limit.
	Expires time.Duration
}

// Covers reports whether the rule applies to a user name, such as robot:shop/ci.
func (r *RobotRule) Covers(name string) bool {
	robot, isRobot := strings.CutPrefix(name, robotPrefix)
	return isRobot && !IsTeamRobot(name) && r.Robots.Match(robot)
}

// ManagedBy returns the robot rules that name a user as a manager.
func (a *Access) ManagedBy(u User) (rules []RobotRule) {
	if a == nil || u.Name == "" { // Anonymous clients are never managers, even through a group.
		return nil
	}
	for _, r := range a.Robots {
		if a.names(r.Managers, u) {
			rules = append(rules, r)
		}
	}
	return rules
}

// IsManaged reports whether any robot rule names managers for the given robot. Managers are users
// who may create and revoke the robot's tokens.
func (a *Access) IsManaged(name string) bool {
	return slices.ContainsFunc(a.Robots, func(r RobotRule) bool { return len(r.Managers) > 0 && r.Covers(name) })
}

// LifetimeRule returns the robot rule with the shortest maximum lifetime for a user's tokens, or
// nil if no rule limits the lifetime.
func (a *Access) LifetimeRule(name string) (rule *RobotRule) {
	if a == nil {
		return nil
	}
	for i := range a.Robots {
		if r := &a.Robots[i]; r.Expires > 0 && r.Covers(name) && (rule == nil || r.Expires < rule.Expires) {
			rule = r
		}
	}
	return rule
}

// LetsEveryRobotPush reports whether a rule lets "users" push outside homes, which robots lack.
func (a *Access) LetsEveryRobotPush() bool {
	return slices.ContainsFunc(a.Rules, func(r AccessRule) bool {
		return a.names(r.Push, anyLogin) && len(r.patternsFor(anyLogin.Name)) > 0
	})
}

// Privilege returns a special right that the user has in some repository, or "" if there is none.
// The result is the configuration key that grants the right: "admin", "scan", or a pull rule's
// "exempt" or "approvers".
//
// Only an administrator may create tokens for a user with such a right. Otherwise a team that
// manages a privileged robot could use the robot's tokens to evade the team's own rules.
func (r *Rules) Privilege(u User) string {
	if r == nil || r.Access == nil {
		return ""
	}
	for _, rule := range r.Access.Rules {
		if r.Access.names(rule.Admin, u) {
			return string(Admin)
		}
		if r.Access.names(rule.Audit, u) {
			return string(Audit)
		}
		if r.Access.names(rule.Scan, u) {
			return string(Scan)
		}
	}
	for i := range r.Pull {
		if r.Exempts(&r.Pull[i], u) {
			return "exempt"
		}
		if r.Access.Approves(&r.Pull[i], u) {
			return "approvers"
		}
	}
	return ""
}

// Names reports whether any access rule has an entry that matches the user, directly or through a
// group. Entries that also match anonymous clients do not count.
func (a *Access) Names(u User) bool {
	return slices.ContainsFunc(a.Rules, func(r AccessRule) bool {
		return slices.ContainsFunc(r.Clients(), func(entry string) bool {
			list := []string{entry}
			matches := a.names(list, u) || (a.pullsAsMachine(u.Name) && a.names(list, anyLogin))
			return matches && !a.names(list, User{})
		})
	})
}

// MayPermit reports whether the user might be allowed an action in some repository that matches the
// pattern. It compares patterns only up to their first wildcard, so it can return false positives,
// but no false negatives.
func (a *Access) MayPermit(u User, pattern string, action Action) bool {
	return a.TeamsMayPermit(u, pattern, action) || slices.ContainsFunc(a.Rules, func(r AccessRule) bool {
		overlaps := slices.ContainsFunc(r.Repositories, func(other string) bool { return mayOverlap(pattern, other) })
		return (overlaps || action.IsGlobal()) && a.grants(&r, u, action)
	})
}

// mayOverlap reports whether one name might match both patterns.
func mayOverlap(a, b string) bool {
	// literal returns the text before a pattern's first wildcard. A pattern without wildcards is
	// returned with a slash appended, so that it is compared by whole path components. For example,
	// the name "a" becomes "a/", which overlaps with a/** but not with ab*.
	literal := func(pattern string) string {
		if i := strings.IndexAny(pattern, `*?[{\`); i >= 0 {
			return pattern[:i]
		}
		return pattern + "/"
	}
	a, b = literal(a), literal(b)
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// ParseRobots normalizes and validates an entry of RobotRule.Robots, which may have the prefix
// "robot:".
func ParseRobots(pattern string) (string, error) {
	pattern = strings.TrimPrefix(Unspaced(pattern), robotPrefix)
	if err := checkPattern(pattern); err != nil {
		return pattern, err
	}
	if err := checkCharacters(pattern, "robot", digits+letters+strings.ToUpper(letters)+"._-/"); err != nil {
		return pattern, err
	}
	return pattern, CheckDoubleStar(pattern)
}
