package web

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// People describes the users of the password file, and the accounts.
type People struct {
	Users []policy.Profile `json:"users"`
	// The users of issuers who have a token, or who are direct members of a team.
	//
	// Their profiles omit what their groups at the issuer give them.
	IssuerUsers []policy.Profile `json:"issuer_users,omitempty"`
	Filter      string           `json:"filter,omitempty"`
	Notices     display.Notices  `json:"notices,omitempty"`

	Directory *Directory `json:"-"`
	Teams     []string   `json:"-"` // the teams that an invitation can name
	Issuers   []string   `json:"-"`
	// RobotTokens are those that a removal may revoke.
	RobotTokens people.RobotTokens `json:"-"`
	// OnlyAdministrator is empty unless exactly one local user is an administrator.
	OnlyAdministrator string `json:"-"`
}

// Profile returns the profile of a listed user.
func (p *People) Profile(name string) policy.Profile {
	i, found := slices.BinarySearchFunc(p.Users, name, func(u policy.Profile, name string) int { return strings.Compare(u.Name, name) })
	if !found {
		return policy.Profile{}
	}
	return p.Users[i]
}

func (h *Handler) people(r *route.Request) (*route.Page, error) {
	if !r.Viewer.MayAudit() {
		return nil, route.NewProblem(http.StatusForbidden, "Listing the users requires the admin or the audit permission.")
	}
	local, err := h.localUsers(r.Context())
	if err != nil {
		return nil, err
	}
	v := &People{Users: []policy.Profile{}, Filter: r.Query("filter"), Issuers: h.opt.Issuers}
	current, err := h.readTeams(r.Context())
	if err != nil && r.WantsJSON() {
		return nil, err
	}
	if err != nil { // The page must still let administrators remove an account.
		h.noteUnread(&v.Notices, "The teams", err)
		current = new(teams.Snapshot)
	}
	v.Teams = slices.Sorted(maps.Keys(current.Teams()))
	list := func(profiles *[]policy.Profile, user policy.User) {
		user.TeamSource = current.Naming(user.Name)
		p := h.accessRules().ProfileOf(user)
		if v.Filter == "" || matchesFilter(v.Filter, user.Name, fmt.Sprint(p.Groups, p.Teams)) {
			*profiles = append(*profiles, p)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(local)) {
		list(&v.Users, local[name])
	}
	if h.accessRules().HasAccounts() {
		h.noteUnread(&v.Notices, "The days of last use", h.opt.Accounts.Store.AddUsage(r.Context(), v.Users))
	}
	ofIssuers, err := h.peopleReader().IssuerUsers(r.Context(), current)
	h.noteUnread(&v.Notices, "The owners of tokens", err)
	for _, name := range ofIssuers {
		list(&v.IssuerUsers, policy.User{Name: name})
	}
	if r.Viewer.MayManageAccounts() && !r.WantsJSON() {
		v.OnlyAdministrator = people.OnlyAdministrator(h.accessRules(), local)
		v.RobotTokens, err = h.peopleReader().RobotTokens(r.Context(), tokens.IsAnyRobot)
		h.noteUnread(&v.Notices, "Some tokens", err)
	}
	d := h.readDirectory(&v.Notices)
	h.addAccounts(r, d, &v.Notices)
	d.Users = slices.DeleteFunc(d.Users, func(u LocalUser) bool { return v.Profile(u.Name).Name == "" })
	d.Accounts = slices.DeleteFunc(d.Accounts, func(a Account) bool { return v.Profile(a.Name).Name == "" })
	v.Directory = d
	return &route.Page{Title: "People", Section: "people", Template: "people.html", View: v}, nil
}

// matchesFilter reports whether each word of a filter occurs in one of the texts, in any case.
func matchesFilter(filter string, texts ...string) bool {
	all := strings.ToLower(strings.Join(texts, " "))
	for word := range strings.FieldsSeq(strings.ToLower(fmt.Sprintf("%.200s", filter))) {
		if !strings.Contains(all, word) {
			return false
		}
	}
	return true
}

// noteUnread logs an error, which may be nil, and tells the viewer what the page lacks.
func (h *Handler) noteUnread(notices *display.Notices, what string, err error) {
	if err != nil {
		h.opt.Logger.Warn("cannot read a part of a page", "part", strings.ToLower(what), "error", err)
		notices.Add("%s could not be read. The registry's log has the reason.", what)
	}
}

// localUsers returns the users of the password file and the accounts, by name.
func (h *Handler) localUsers(ctx context.Context) (map[string]policy.User, error) {
	return h.peopleReader().LocalUsers(ctx)
}

// peopleReader returns an operator that cannot make changes, because it has no audit log.
func (h *Handler) peopleReader() people.Operator {
	return people.NewOperator(h.opt.Tokens, h.opt.Accounts.Store, h.opt.Users, h.opt.Issuers, h.opt.Running.Store.Rules(), h.opt.Logger)
}

// peopleOperator returns the operator for a request's changes of users and tokens.
func (h *Handler) peopleOperator(r *route.Request) people.Operator {
	operator := h.peopleReader()
	operator.Audit = r.Audit
	return operator
}
