package web

import (
	"context"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// TeamList describes the teams that the viewer may see.
//
// An administrator gets all teams.
type TeamList struct {
	Teams  []ops.Team `json:"teams"`
	Prefix string     `json:"prefix"`
	Filter string     `json:"filter,omitempty"`
	// The namespaces outside the prefix that have no team yet. Only administrators get them.
	Offered []string        `json:"offered,omitempty"`
	Notices display.Notices `json:"notices,omitempty"`
	// Suggestions are the names that the form offers as a new team's lead.
	Suggestions []string `json:"-"`
}

var (
	errTeamsOff    = route.NewProblem(http.StatusConflict, "Teams are off. To turn them on, add policy.teams to the configuration.")
	errTeamUnknown = route.NotFound("There is no team with this name, or you may not see it.")
)

func (h *Handler) addTeamRoutes() {
	h.router.Page("GET /ui/teams", h.teamList)
	h.router.Page("GET /ui/team/{name}", h.teamHome)
	h.router.Page("GET /ui/team/{name}/{tab}", h.teamMembers)
	h.router.Page("GET /ui/team/{name}/activity", h.teamActivity)
	route.Handle(h.router, ops.CreateTeam, h.createTeam)
	route.Handle(h.router, ops.RemoveTeam, h.removeTeam)
	route.Handle(h.router, ops.AddMember, h.addMember)
	route.Handle(h.router, ops.RemoveMember, h.removeMember)
	route.HandleJSON(h.router, ops.PlanTeams, h.planTeams)
	h.addTeamRetentionRoutes()
	h.addTeamImmutableRoutes()
	h.addTeamWebhookRoutes()
}

// requireTeams fails unless teams are on, and the viewer has logged in.
func (h *Handler) requireTeams(r *route.Request) error {
	switch {
	case r.Viewer.IsVisitor():
		return route.ErrNoLogin
	case !h.accessRules().HasTeams():
		return errTeamsOff
	}
	return nil
}

// readTeams returns the current teams, or none if teams are off.
func (h *Handler) readTeams(ctx context.Context) (*teams.Snapshot, error) {
	if !h.accessRules().HasTeams() {
		return new(teams.Snapshot), nil
	}
	return h.opt.Teams.Read(ctx)
}

// describeTeam returns the view of a team. local is the result of localUsers, or nil if unknown.
func (h *Handler) describeTeam(t *policy.Team, local map[string]policy.User) ops.Team {
	v := ops.Team{Name: t.Name, Namespace: t.Namespace, Suspended: !h.accessRules().IsActive(t), Members: []ops.TeamMember{}, Robots: []ops.TeamMember{}}
	for _, name := range slices.Sorted(maps.Keys(t.Members)) {
		member := ops.TeamMember{Name: name, Role: t.Members[name].Role, Inactive: h.whyInactive(t, name, local)}
		if policy.IsRobotOf(t.Name, name) {
			v.Robots = append(v.Robots, member)
		} else {
			v.Members = append(v.Members, member)
		}
	}
	return v
}

// whyInactive returns "" unless no login can have the role of a member.
func (h *Handler) whyInactive(t *policy.Team, member string, local map[string]policy.User) string {
	issuer, _, hasIssuer := strings.Cut(strings.TrimPrefix(member, "group:"), ":")
	user, exists := local[member]
	switch {
	case member == policy.EveryLogin, strings.HasPrefix(member, "robot:"):
		return ""
	case hasIssuer && !slices.Contains(h.opt.Issuers, issuer):
		return "the registry no longer has this issuer"
	case hasIssuer, local == nil:
		return ""
	case !exists:
		return "no user has this name"
	case t.RoleOf(user) == "":
		return "it was given to an earlier user with this name; give the role again if it is meant for the current one"
	}
	return ""
}

// knownUsers is like localUsers, but turns a failure into a notice, and then returns nil.
func (h *Handler) knownUsers(ctx context.Context, notices *display.Notices) map[string]policy.User {
	local, err := h.localUsers(ctx)
	h.noteUnread(notices, "The users", err)
	return local
}

func (h *Handler) teamList(r *route.Request) (*route.Page, error) {
	if err := h.requireTeams(r); err != nil {
		return nil, err
	}
	current, err := h.readTeams(r.Context())
	if err != nil {
		return nil, err
	}
	v := &TeamList{Teams: []ops.Team{}, Prefix: h.accessRules().TeamPrefix, Filter: r.Query("filter")}
	local := h.knownUsers(r.Context(), &v.Notices)
	sizes, _ := h.readTeamSizes(r, h.isVisibleIn(current, r.Viewer), &v.Notices)
	for _, t := range current.All() {
		if r.Viewer.MaySeeTeam(t.Team) && matchesFilter(v.Filter, slices.AppendSeq([]string{t.Name}, maps.Keys(t.Members))...) {
			team := h.describeTeam(t.Team, local)
			team.Bytes = sizes.bytesOf(team)
			v.Teams = append(v.Teams, team)
		}
	}
	if !r.Viewer.Admin && !r.Viewer.IsInPerson() {
		v.Notices.Add("Your teams are omitted, because a token cannot list them.%s", h.pageHint(r, "teams"))
	}
	if r.Viewer.Admin {
		hasTeam := func(namespace string) bool { return current.Find(path.Base(namespace)) != nil }
		v.Offered = slices.DeleteFunc(h.accessRules().OfferedNamespaces(), hasTeam)
	}
	if r.Viewer.MayManageAccounts() && !r.WantsJSON() {
		v.Suggestions = h.suggestMembers(r, nil, &v.Notices)
	}
	return &route.Page{Title: "Teams", Section: "teams", Template: "teams.html", View: v}, nil
}

// ownTeams returns the active teams in which the viewer has a role, and whose pages they may see.
func (h *Handler) ownTeams(v *access.Viewer) []policy.Membership {
	if !h.accessRules().HasTeams() {
		return nil
	}
	return slices.DeleteFunc(h.accessRules().ProfileOf(v.User).Teams, func(m policy.Membership) bool {
		return !v.MaySeeTeam(v.User.Teams()[m.Team])
	})
}
