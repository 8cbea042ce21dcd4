package policy

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
)

// Decision describes whether an action is allowed, and by which rules or teams.
//
// It says whether a user may perform one action, and which rules or teams permit it.
type Decision struct {
	Action  Action   `json:"action"`
	Allowed bool     `json:"allowed"`
	Rules   []string `json:"rules"`
}

// Permission describes what one rule or one role in a team allows a client.
type Permission struct {
	Client       string   `json:"client"` // a client, as an access rule names it
	Actions      []string `json:"actions"`
	Repositories []string `json:"repositories,omitempty"`
	Reason       string   `json:"reason"`
}

// String omits the client.
func (p Permission) String() string {
	text := strings.Join(p.Actions, ", ")
	if len(p.Repositories) > 0 {
		text += " in " + strings.Join(p.Repositories, ", ")
	}
	return text + " (" + p.Reason + ")"
}

func actionsWhere(actions []Action, isAllowed func(Action) bool) (names []string) {
	for _, action := range actions {
		if isAllowed(action) {
			names = append(names, string(action))
		}
	}
	return names
}

func (t *Team) permission(client string, role Role) Permission {
	actions := actionsWhere(role.Actions(), func(Action) bool { return true })
	return Permission{client, actions, []string{t.Namespace + "/**"}, t.reason(role)}
}

func withoutEmpty(list []Permission) []Permission {
	return slices.DeleteFunc(list, func(p Permission) bool { return len(p.Actions) == 0 })
}

// PermissionsIn returns who may pull, push, or delete in a repository. The team is the
// repository's, or nil. find returns the user with a name, and is called for the owners of homes.
func (a *Access) PermissionsIn(repository string, team *Team, find func(name string) User) (list []Permission) {
	if team != nil {
		for _, name := range slices.Sorted(maps.Keys(team.Members)) {
			list = append(list, team.permission(name, team.Members[name].Role))
		}
	}
	for i := range a.Rules {
		r := a.ruleIn(repository, &a.Rules[i])
		add := func(client string, isAllowed func(Action) bool) {
			list = append(list, Permission{client, actionsWhere(roleActions, isAllowed), r.Repositories, "rule " + r.Name})
		}
		if r.covers(repository, "") {
			listed := map[Action][]string{Pull: slices.Concat(r.Pull, r.Push, r.Scan, r.Report), Push: r.Push, Delete: r.Delete}
			for _, client := range distinct.Sorted(r.Clients()) {
				add(client, func(action Action) bool { return slices.Contains(listed[action], client) })
			}
			continue
		}
		// The repository may be in a home, whose owner is then a component of its name.
		for _, name := range distinct.Sorted(strings.Split(repository, "/")) {
			if r.UserFrom != "" {
				name = r.UserFrom + ":" + name
			}
			if r.covers(repository, name) {
				add(name, func(action Action) bool { return a.grants(r, find(name), action) })
			}
		}
	}
	return withoutEmpty(list)
}

// PermissionsOf returns everything that a user may do. r.Access must not be nil.
func (r *Rules) PermissionsOf(u User) (list []Permission) {
	a := r.Access
	add := func(rule string, repositories []string, actions ...string) {
		list = append(list, Permission{u.Name, actions, repositories, "rule " + rule})
	}
	for _, name := range slices.Sorted(maps.Keys(u.Teams())) {
		if t := u.Teams()[name]; a.IsActive(t) {
			list = append(list, t.permission(u.Name, a.grantedRole(t, u)))
		}
	}
	for _, rule := range a.Rules {
		isGranted := func(action Action) bool { return a.grants(&rule, u, action) }
		if patterns := rule.patternsFor(u.Name); len(patterns) > 0 {
			add(rule.Name, patterns, actionsWhere([]Action{Pull, Push, Delete, Scan, Report}, isGranted)...)
		}
		if isGranted(Admin) {
			add(rule.Name, nil, string(Admin))
		} else if isGranted(Audit) {
			add(rule.Name, nil, string(Audit))
		}
	}
	for _, rule := range a.ManagedBy(u) {
		add(rule.Name, nil, "manage the robots "+strings.Join(rule.Robots, ", "))
	}
	for _, rule := range r.Pull {
		if r.Exempts(&rule, u) {
			add(rule.Name, rule.Repositories, "bypass a pull rule")
		}
		if a.Approves(&rule, u) {
			add(rule.Name, rule.Repositories, "approve exceptions")
		}
	}
	return withoutEmpty(list)
}

// patternsFor returns the rule's repositories with the user's name in the place of {user}.
func (r *AccessRule) patternsFor(user string) (patterns []string) {
	name, hasHome := r.HomeName(user)
	for _, pattern := range r.Repositories {
		if hasHome || !IsHome(pattern) {
			patterns = append(patterns, strings.ReplaceAll(pattern, userInPath, name))
		}
	}
	return patterns
}

// Profile describes the local groups and the teams of a user.
type Profile struct {
	Name         string       `json:"name"`
	IsAccount    bool         `json:"account"`
	Groups       []string     `json:"groups"`
	Teams        []Membership `json:"teams"`
	Used         time.Time    `json:"used,omitzero"`          // the day on which an account or one of its tokens was last used
	InvitedUntil time.Time    `json:"invited_until,omitzero"` // present while an account has a valid invitation
}

// Membership describes a user's role in a team.
type Membership struct {
	Team string `json:"team"`
	Role Role   `json:"role" jsonschema:"enum=reader,enum=developer,enum=lead"`
}

func (m Membership) String() string { return m.Team + " (" + string(m.Role) + ")" }

// ProfileOf returns a user's groups and active teams, sorted by name. A nil *Access has none.
func (a *Access) ProfileOf(u User) Profile {
	p := Profile{Name: u.Name, IsAccount: u.Account != "", Groups: []string{}, Teams: []Membership{}}
	if a == nil {
		return p
	}
	for group := range a.Groups {
		if a.names([]string{groupPrefix + group}, u) {
			p.Groups = append(p.Groups, group)
		}
	}
	for _, t := range u.Teams() {
		if role := t.RoleOf(u); role != "" && a.IsActive(t) {
			p.Teams = append(p.Teams, Membership{t.Name, role})
		}
	}
	slices.Sort(p.Groups)
	slices.SortFunc(p.Teams, func(a, b Membership) int { return strings.Compare(a.Team, b.Team) })
	return p
}
