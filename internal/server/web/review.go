package web

import (
	"cmp"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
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

// checkAccessPage needs no login for a question about an image, because the user of a public cache
// may have none.
func (h *Handler) checkAccessPage(r *route.Request) (*route.Page, error) {
	if !r.WantsJSON() || route.DecodeQuery(r, ops.CheckAccess).Reference == "" {
		return route.OnlyJSON(h.checkAccess)(r)
	}
	view, err := h.checkAccess(r)
	return &route.Page{Template: route.JSONOnly, View: view}, err
}

func (h *Handler) checkAccess(r *route.Request) (any, error) {
	request := route.DecodeQuery(r, ops.CheckAccess)
	user := policy.User{Name: request.User, Groups: request.Groups}
	isSelf := user.Name == r.Viewer.Name && len(user.Groups) == 0
	// Many runtimes pull without a login, so their users must be able to ask why that fails.
	isAnonymousPull := user.Name == "anonymous" && request.Reference != ""
	switch {
	case user.Name == "" || strings.HasPrefix(user.Name, "group:") || images.CheckRepository(request.Repository) != nil:
		return nil, route.BadRequest("Give the names of one user and one repository.")
	case !isSelf && !isAnonymousPull && !r.Viewer.Admin:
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
	if request.Reference != "" {
		v.Verdict, err = h.explainPull(r, user, resolved.Repository, request.Reference, v.Decisions)
	}
	return v, err
}

// explainPull applies the pull rules to an image. It returns nil if the user may not pull at all.
func (h *Handler) explainPull(r *route.Request, user policy.User, repository, reference string, decisions []policy.Decision) (*pullrules.PullVerdict, error) {
	allows := func(action policy.Action) bool {
		return slices.ContainsFunc(decisions, func(d policy.Decision) bool { return d.Action == action && d.Allowed })
	}
	image := images.ImageRef{Repository: repository, Tag: reference}
	invalid := images.CheckTag(reference)
	if strings.Contains(reference, ":") {
		image = images.ImageRef{Repository: repository, Digest: digest.Digest(reference)}
		invalid = images.CheckDigest(image.Digest)
	}
	isOwnRefusal := !allows(policy.Pull) && r.Viewer.Name != "" && user.Name == r.Viewer.Name
	switch {
	case invalid != nil:
		return nil, route.BadRequest("Give a tag, or a full digest.")
	case !r.Viewer.MayPull(repository) && !isOwnRefusal:
		return nil, route.NewProblem(http.StatusForbidden, "You can check only images that you may pull.")
	case !allows(policy.Pull):
		return nil, nil
	}
	if cache := h.opt.Mirror.Cache; cache != nil {
		if err := cache.CheckBlocked(r.Context(), image); errors.Is(err, images.ErrBlocked) {
			return pullrules.Blocked(err), nil
		}
	}
	verdict, err := pullrules.ExplainBlock(r.Context(), h.opt.Mirror.Store, image, isCached(h.opt.Mirror.Cache, repository))
	if err != nil {
		return nil, err
	}
	if verdict != nil {
		return verdict, nil
	}
	pull := pullrules.Pull{Repository: repository, User: user, MayPush: allows(policy.Push), MayScan: allows(policy.Scan)}
	if !h.hasPullRules() {
		return pullrules.Unchecked(new(policy.Rules), pull), nil
	}
	return h.opt.PullRules.Explain(r.Context(), pull, image)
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
