package policy

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Role is what a member may do within a team's namespace. The zero value permits nothing.
type Role string

// These values are stored, so they must not change.
const (
	Reader    Role = "reader"
	Developer Role = "developer"
	Lead      Role = "lead"
)

// Roles lists the roles in ascending order. Each includes the earlier ones.
var Roles = []Role{Reader, Developer, Lead}

// roleActions holds the action that each of the Roles adds.
var roleActions = []Action{Pull, Push, Delete}

// Actions returns the actions that the role permits. The caller must not change the result.
func (r Role) Actions() []Action { return roleActions[:slices.Index(Roles, r)+1] }

// Exceeds reports whether the role permits more than another.
func (r Role) Exceeds(other Role) bool { return len(r.Actions()) > len(other.Actions()) }

// EveryLogin is the name of the member that makes a team readable by everybody with a login.
const EveryLogin = users

// Team owns a namespace, which is a repository and all repositories below it.
type Team struct {
	Name, Namespace string
	// Members holds the members by their exact names, which are written as in access rules.
	Members map[string]Member
}

// Member is a user, a robot, or a user group of an issuer in a team.
type Member struct {
	Role    Role
	Account string // must equal User.Account
}

// TeamSource provides the stored teams. It may read them on first use, so that requests which the
// rules decide do not depend on them.
type TeamSource interface {
	// Teams returns the teams by name, or nil if they cannot be read.
	Teams() map[string]*Team
	// Err returns the reason if a call of Teams has failed.
	Err() error
}

// Teams returns all teams by name, including those of which the user is not a member.
func (u User) Teams() map[string]*Team {
	if u.TeamSource == nil || u.Name == "" {
		return nil
	}
	return u.TeamSource.Teams()
}

// TeamsErr returns an error if the user may have been denied something only because the teams
// could not be read.
func (u User) TeamsErr() error {
	if u.TeamSource == nil {
		return nil
	}
	return u.TeamSource.Err()
}

// RoleOf returns the highest role that a user has by name or through a user group. It ignores
// EveryLogin. A nil Team has no members.
func (t *Team) RoleOf(u User) (role Role) {
	if t == nil {
		return ""
	}
	if m := t.Members[u.Name]; m.Account == u.Account {
		role = m.Role
	}
	for _, group := range u.Groups {
		if m := t.Members[groupPrefix+group]; m.Role.Exceeds(role) {
			role = m.Role
		}
	}
	return role
}

// Has reports whether a repository is in the team's namespace.
func (t *Team) Has(repository string) bool { return isWithin(repository, t.Namespace) }

// grantedRole is like Team.RoleOf, but includes EveryLogin.
func (a *Access) grantedRole(t *Team, u User) Role {
	role := t.RoleOf(u)
	if role == "" && t != nil && t.Members[EveryLogin].Role != "" && a.UsersIncludes(u.Name, Pull) {
		return Reader
	}
	return role
}

// reason takes the place of a rule's name in explanations and in the audit log.
func (t *Team) reason(role Role) string { return string(role) + " of the team " + t.Name }

// HasTeams reports whether teams are on.
func (a *Access) HasTeams() bool { return a != nil && a.TeamPrefix != "" }

// NamespaceOf returns the namespace that a new team with a name gets.
func (a *Access) NamespaceOf(team string) string {
	if offered, ok := a.TeamNamespaces[team]; ok {
		return offered
	}
	return a.TeamPrefix + "/" + team
}

// OfferedNamespaces returns the namespaces of teams outside the prefix, in sorted order.
func (a *Access) OfferedNamespaces() []string { return slices.Sorted(maps.Values(a.TeamNamespaces)) }

// IsActive reports whether a team, which may be nil, has the namespace that the rules give to its
// name. Any other team is suspended, and grants nothing.
func (a *Access) IsActive(t *Team) bool {
	return t != nil && a.HasTeams() && t.Namespace == a.NamespaceOf(t.Name)
}

// TeamName returns the name of the team that owns a repository, if that team exists and is active.
// It returns false if no team can own the repository.
func (a *Access) TeamName(repository string) (name string, ok bool) {
	if !a.HasTeams() {
		return "", false
	}
	if rest, isBelow := strings.CutPrefix(repository, a.TeamPrefix+"/"); isBelow {
		name, _, _ = strings.Cut(rest, "/")
		_, isReplaced := a.TeamNamespaces[name]
		return name, !isReplaced
	}
	for name := range strings.SplitSeq(repository, "/") {
		if offered, ok := a.TeamNamespaces[name]; ok && isWithin(repository, offered) {
			return name, true
		}
	}
	return "", false
}

// TeamOf returns the active team among u.Teams that owns a repository, or nil.
func (a *Access) TeamOf(u User, repository string) *Team {
	name, ok := a.TeamName(repository)
	if !ok {
		return nil
	}
	if t := u.Teams()[name]; a.IsActive(t) {
		return t
	}
	return nil
}

func (a *Access) teamAllows(u User, repository string, action Action) (reason string, ok bool) {
	if !slices.Contains(roleActions, action) {
		return "", false
	}
	t := a.TeamOf(u, repository)
	if role := a.grantedRole(t, u); slices.Contains(role.Actions(), action) {
		return t.reason(role), true
	}
	return "", false
}

// TeamsMayPermit is like MayPermit, but considers only the teams.
func (a *Access) TeamsMayPermit(u User, pattern string, action Action) bool {
	if !a.HasTeams() || !slices.Contains(roleActions, action) {
		return false
	}
	for _, t := range u.Teams() {
		if slices.Contains(a.grantedRole(t, u).Actions(), action) && a.IsActive(t) && mayOverlap(pattern, t.Namespace) {
			return true
		}
	}
	return false
}

// anyLogin is a user whom only the entries "users" and "anonymous" match.
var anyLogin = User{Name: "\x00:", Delegated: true}

// IsOpenToLogins reports whether everybody with a login may pull from a repository, as is the case
// without access rules. teams may be nil.
func (a *Access) IsOpenToLogins(teams TeamSource, repository string) bool {
	user := anyLogin
	user.TeamSource = teams
	_, ok := a.Allows(user, repository, Pull)
	return ok || a == nil
}

// RulesOpening returns the names of the rules that give everybody with a login, or every
// account, a permission that might apply at or below a namespace.
func (a *Access) RulesOpening(namespace string) (names []string) {
	for _, r := range a.Rules {
		isOpen := a.grants(&r, AnyAccount(), Pull) || a.grants(&r, AnyAccount(), Delete)
		if isOpen && r.Repositories.Reaches(namespace) {
			names = append(names, r.Name)
		}
	}
	return names
}

// RulesExposing returns those of RulesOpening that defeat the purpose of teams, because they let
// everybody push or delete, or pull from the namespace of every team. It omits rules that publish
// selected repositories, such as teams/*/public/** or shop/**.
func (a *Access) RulesExposing(namespace string) (names []string) {
	ofAnyTeam := a.TeamPrefix + "/\x00/\x00" // Only wildcards match these components.
	for _, r := range a.Rules {
		mayPullAll := a.grants(&r, AnyAccount(), Pull) && r.Repositories.Match(ofAnyTeam)
		if (a.letsAnyoneChange(&r) || mayPullAll) && r.Repositories.Reaches(namespace) {
			names = append(names, r.Name)
		}
	}
	return names
}

// RulesOverriding returns those of RulesExposing that let everybody push or delete in a team's
// namespace by accident: they reach further into it than their patterns that begin with the
// namespace or the prefix. For the prefix itself, it considers all teams below it.
func (a *Access) RulesOverriding(namespace string) (names []string) {
	for _, r := range a.Rules {
		if a.letsAnyoneChange(&r) && a.reachByAccident(r.Repositories, namespace) {
			names = append(names, r.Name)
		}
	}
	return names
}

func (a *Access) reachByAccident(patterns Patterns, namespace string) bool {
	deliberate := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		return !isWithin(pattern, namespace) && !isWithin(pattern, a.TeamPrefix)
	})
	ofAnyTeam := namespace + "/\x00" // Only wildcards match this component.
	if namespace == a.TeamPrefix && slices.Contains(deliberate.Within(ofAnyTeam), ofAnyTeam+"/**") {
		return false
	}
	consented := deliberate.Within(namespace)
	return slices.ContainsFunc(patterns.Within(namespace), func(reached string) bool {
		covers := func(pattern string) bool { return includes(strings.Split(pattern, "/"), strings.Split(reached, "/")) }
		return reached != a.TeamPrefix && !slices.ContainsFunc(consented, covers)
	})
}

func (a *Access) letsAnyoneChange(r *AccessRule) bool {
	return a.grants(r, AnyAccount(), Push) || a.grants(r, AnyAccount(), Delete)
}

// CheckNewTeam fails if RulesOverriding would leave a new team without protection.
func (a *Access) CheckNewTeam(team string) error { return a.CheckNamespace(a.NamespaceOf(team)) }

// CheckNamespace is like CheckNewTeam, but also works while teams are off.
func (a *Access) CheckNamespace(namespace string) error {
	if rules := a.RulesOverriding(namespace); len(rules) > 0 {
		return fmt.Errorf("the access rule %q lets every login push or delete in %s; %s", rules[0], namespace, OverridingAdvice(namespace))
	}
	return nil
}

// OverridingAdvice says how to correct one of RulesOverriding.
func OverridingAdvice(namespace string) string {
	return "limit the rule to other repositories, or add the pattern " + namespace + "/** to it if that is intended"
}

// TeamRobot returns the user name of a team's robot, such as robot:ci@payments. No other robot has
// an @ in its name.
func TeamRobot(robot, team string) string { return robotPrefix + robot + "@" + team }

// ParseTeamRobot reverses TeamRobot. It returns false for any other user.
func ParseTeamRobot(name string) (robot, team string, ok bool) {
	rest, isRobot := strings.CutPrefix(name, robotPrefix)
	if !isRobot {
		return "", "", false
	}
	return strings.Cut(rest, "@")
}

// IsTeamRobot reports whether a user name has the form of TeamRobot.
func IsTeamRobot(name string) bool {
	_, _, ok := ParseTeamRobot(name)
	return ok
}

// IsRobotOf reports whether a user name is that of one of a team's own robots.
func IsRobotOf(team, name string) bool {
	_, owner, ok := ParseTeamRobot(name)
	return ok && owner == team
}

// CheckTeamName checks the name of a team, or of a robot within its team.
func CheckTeamName(name string) error {
	if len(name) > 48 || !component.MatchString(name) {
		return errors.New("the name of a team or its robot has up to 48 lower-case letters and digits, with . _ - between them")
	}
	return nil
}
