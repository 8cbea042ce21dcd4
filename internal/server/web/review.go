package web

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// RepositoryAccess describes who may pull, push, and delete in a repository. Only administrators
// and the team's leads get it.
type RepositoryAccess struct {
	Team        string              `json:"team,omitempty"`
	Permissions []policy.Permission `json:"permissions"`
	// The members of the local groups that the permissions name.
	Groups []LocalGroup `json:"groups,omitempty"`
}

// MembersOf returns the members of a client that is a local group.
func (a *RepositoryAccess) MembersOf(client string) []string {
	for _, g := range a.Groups {
		if client == "group:"+g.Name {
			return g.Members
		}
	}
	return nil
}

// repositoryAccess returns nil unless the viewer is an administrator or leads the team.
func (h *Handler) repositoryAccess(r *route.Request, repository string) (*RepositoryAccess, error) {
	rules := h.accessRules()
	// A separate lookup lets the rest of the page work while the teams cannot be read.
	viewer := policy.User{Name: r.Viewer.Name, TeamSource: h.opt.Teams.Lookup(r.Context())}
	team := rules.TeamOf(viewer, repository)
	maySee := r.Viewer.Admin || r.Viewer.MayManageTeam(team)
	if rules == nil || !maySee {
		return nil, nil
	}
	local, err := h.localUsers(r.Context())
	if err := cmp.Or(err, viewer.TeamsErr()); err != nil {
		return nil, err
	}
	find := func(name string) policy.User { return policy.User{Name: name, Groups: local[name].Groups} }
	v := &RepositoryAccess{Permissions: append([]policy.Permission{}, rules.PermissionsIn(repository, team, find)...)}
	if team != nil {
		v.Team = team.Name
	}
	for _, group := range slices.Sorted(maps.Keys(rules.Groups)) {
		if !slices.ContainsFunc(v.Permissions, func(p policy.Permission) bool { return p.Client == "group:"+group }) {
			continue
		}
		members := slices.Clone(rules.Groups[group])
		for _, user := range local {
			if rules.IsAssignable(group) && slices.Contains(user.Groups, group) {
				members = append(members, user.Name)
			}
		}
		slices.Sort(members)
		v.Groups = append(v.Groups, LocalGroup{group, slices.Compact(members)})
	}
	return v, nil
}

func (h *Handler) checkAccess(r *route.Request) (any, error) {
	request := route.DecodeQuery(r, ops.CheckAccess)
	user := policy.User{Name: request.User, Groups: request.Groups}
	isSelf := user.Name == r.Viewer.Name && len(user.Groups) == 0
	switch {
	case user.Name == "" || strings.HasPrefix(user.Name, "group:") || images.CheckRepository(request.Repository) != nil:
		return nil, route.BadRequest("Give the names of one user and one repository.")
	case !isSelf && !r.Viewer.Admin:
		return nil, route.NewProblem(http.StatusForbidden, "Without the admin permission, you can check only your own access.")
	}
	resolved, err := h.opt.Commands.Resolve(r.Context(), request.Repository)
	if err != nil {
		return nil, err
	}
	v := new(ops.AccessCheck)
	if isSelf {
		user = r.Viewer.User
	} else if user, v.Warnings, err = h.findChecked(r, user); err != nil {
		return nil, err
	}
	v.Decisions = access.Permissions{Rules: h.accessRules(), NoLogins: !r.Viewer.Users}.Decide(user, resolved.Repository)
	return v, nil
}

// findChecked completes the user about whom an administrator asks.
func (h *Handler) findChecked(r *route.Request, user policy.User) (_ policy.User, warnings []string, err error) {
	if user.Name == "anonymous" {
		return policy.User{}, nil, nil
	}
	local, err := h.localUsers(r.Context())
	if err != nil {
		return user, nil, err
	}
	if known, ok := local[user.Name]; ok {
		user = known
	} else if isLocalName(user.Name) {
		warnings = []string{"neither the password file nor an account has this name, so the answer is for a future user"}
	}
	user.TeamSource, err = h.readTeams(r.Context())
	return user, warnings, err
}
