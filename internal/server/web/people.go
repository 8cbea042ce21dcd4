package web

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// People is the administrators' page with the users of the password file and the accounts.
type People struct {
	Users   []policy.Profile `json:"users"`
	Filter  string           `json:"filter,omitempty"`
	Notices display.Notices  `json:"notices,omitempty"`

	Directory *Directory `json:"-"`
	Teams     []string   `json:"-"` // the teams that an invitation can name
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
	if !r.Viewer.Admin {
		return nil, route.NewProblem(http.StatusForbidden, "Listing the users requires the admin permission.")
	}
	local, err := h.localUsers(r.Context())
	if err != nil {
		return nil, err
	}
	v := &People{Users: []policy.Profile{}, Filter: r.Query("filter")}
	current, err := h.readTeams(r.Context())
	if err != nil && r.WantsJSON() {
		return nil, err
	}
	if err != nil { // The page must still let administrators remove an account.
		h.noteUnread(&v.Notices, "The teams", err)
		current = new(teams.Snapshot)
	}
	v.Teams = slices.Sorted(maps.Keys(current.Teams()))
	for _, name := range slices.Sorted(maps.Keys(local)) {
		user := local[name]
		user.TeamSource = current
		if p := h.accessRules().ProfileOf(user); matchesFilter(v.Filter, name, fmt.Sprint(p.Groups, p.Teams)) {
			v.Users = append(v.Users, p)
		}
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
	inFile, err := h.opt.Users()
	current := new(accounts.Snapshot)
	if err == nil && h.accessRules().HasAccounts() {
		current, err = h.opt.Accounts.Store.Read(ctx)
	}
	if err != nil {
		return nil, err
	}
	return current.UsersWith(inFile), nil
}
