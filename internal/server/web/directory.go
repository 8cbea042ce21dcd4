package web

import (
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

// Directory describes the users, groups, and access rules in effect. Only administrators get it.
type Directory struct {
	Users            []LocalUser  `json:"users,omitempty"`
	Groups           []LocalGroup `json:"groups,omitempty"`
	Rules            []AccessRule `json:"rules,omitempty"`
	HasAccounts      bool         `json:"has_accounts,omitempty"` // accounts are on
	Accounts         []Account    `json:"accounts,omitempty"`
	AssignableGroups []string     `json:"assignable_groups,omitempty"`
	Unrestricted     bool         `json:"unrestricted,omitempty"` // there is no policy.access, so every user may do everything
}

// LocalUser describes a user of the htpasswd file.
type LocalUser struct {
	Name  string `json:"name"`
	Admin bool   `json:"admin,omitempty"`
}

// LocalGroup describes an entry of policy.groups.
type LocalGroup struct {
	Name    string   `json:"name"`
	Members []string `json:"members,omitempty"`
}

// AccessRule describes an entry of policy.access.
type AccessRule struct {
	Name         string   `json:"name"`
	Repositories []string `json:"repositories,omitempty"`
	UserFrom     string   `json:"user_from,omitempty"` // the issuer for whose users {user} stands
	Grants       []Grant  `json:"grants,omitempty"`
}

// Grant describes the clients to which a rule permits an action.
type Grant struct {
	Action  policy.Action `json:"action"`
	Clients []string      `json:"clients"`
}

// accessRules returns the current rules, or nil if there are none.
func (h *Handler) accessRules() *policy.Access {
	if rules := h.opt.Running.Store.Rules(); rules != nil {
		return rules.Access
	}
	return nil
}

func (h *Handler) readDirectory(notices *display.Notices) *Directory {
	rules := h.accessRules()
	d := &Directory{Unrestricted: rules == nil}
	names, err := h.opt.Users()
	h.noteUnread(notices, "The users", err)
	for _, name := range names {
		_, isAdmin := rules.Allows(policy.User{Name: name}, "", policy.Admin)
		d.Users = append(d.Users, LocalUser{name, isAdmin || d.Unrestricted})
	}
	if rules == nil {
		return d
	}
	for _, name := range slices.Sorted(maps.Keys(rules.Groups)) {
		d.Groups = append(d.Groups, LocalGroup{name, rules.Groups[name]})
	}
	for _, r := range rules.Rules {
		grants := []Grant{
			{policy.Pull, r.Pull}, {policy.Push, r.Push}, {policy.Delete, r.Delete},
			{policy.Scan, r.Scan}, {policy.Report, r.Report}, {policy.Admin, r.Admin}, {policy.Audit, r.Audit},
		}
		grants = slices.DeleteFunc(grants, func(g Grant) bool { return len(g.Clients) == 0 })
		d.Rules = append(d.Rules, AccessRule{r.Name, r.Repositories, r.UserFrom, grants})
	}
	return d
}

// MembersOf returns the members of a group in the configuration, followed by the accounts in it.
func (d *Directory) MembersOf(group LocalGroup) []string {
	members := slices.Clone(group.Members)
	for _, a := range d.Accounts {
		if a.IsIn(group.Name) && !slices.Contains(members, a.Name) {
			members = append(members, a.Name)
		}
	}
	return members
}
