package web

import (
	"context"
	"maps"
	"math"
	"net/http"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/reports"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// TeamList is the page with the viewer's teams. An administrator gets all teams.
type TeamList struct {
	Teams  []Team `json:"teams"`
	Prefix string `json:"prefix"`
	Filter string `json:"filter,omitempty"`
}

// Team is a team with its members.
type Team struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	// Suspended is true if the team grants nothing, because policy.teams.prefix has changed.
	Suspended bool         `json:"suspended,omitempty"`
	Members   []TeamMember `json:"members"`
	Robots    []TeamMember `json:"robots"` // only the team's own robots
}

// TeamMember is a member or a robot of a team.
type TeamMember struct {
	Name string      `json:"name"`
	Role policy.Role `json:"role"`
}

// Leads returns the names of the members who manage the team.
func (t Team) Leads() (names []string) {
	for _, m := range t.Members {
		if m.Role == policy.Lead {
			names = append(names, m.Name)
		}
	}
	return names
}

// TeamPage shows one team to its members and to administrators.
type TeamPage struct {
	Team
	Repositories []string        `json:"repositories"` // those that the viewer may pull
	Quotas       []reports.Quota `json:"-"`
	MayManage    bool            `json:"may_manage"`
	// Tokens are those of the team's robots, if the viewer may manage them.
	Tokens []Token `json:"tokens,omitempty"`
	// OpenedBy names the rules that give users outside the teams access to their repositories.
	OpenedBy []string        `json:"opened_by,omitempty"`
	Notices  display.Notices `json:"notices,omitempty"`
}

var (
	errTeamsOff    = route.NewProblem(http.StatusConflict, "Teams are off. To turn them on, add policy.teams to the configuration.")
	errTeamUnknown = route.NotFound("There is no team with this name, or you may not see it.")
)

func (h *Handler) addTeamRoutes() {
	name := route.TextField.Required()
	h.router.Page("GET /ui/teams", h.teamList)
	h.router.Page("GET /ui/team/{name}", h.team)
	h.router.Action("/ui/teams/create", route.Parameters{"team": name, "lead": route.TextField.OrBlank(), "adopt": route.BoolField}, h.createTeam)
	h.router.Action("/ui/teams/remove", route.Parameters{"team": name}, h.removeTeam)
	h.router.Action("/ui/teams/add", route.Parameters{"team": name, "member": name, "role": name, "robot": {FormOnly: true, BlankInForm: true}}, h.addMember)
	h.router.Action("/ui/teams/remove-member", route.Parameters{"team": name, "member": name}, h.removeMember)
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

func isRobotOf(team, name string) bool {
	_, owner, ok := policy.ParseTeamRobot(name)
	return ok && owner == team
}

func (h *Handler) describeTeam(t *policy.Team) Team {
	v := Team{Name: t.Name, Namespace: t.Namespace, Suspended: !h.accessRules().IsActive(t), Members: []TeamMember{}, Robots: []TeamMember{}}
	for _, name := range slices.Sorted(maps.Keys(t.Members)) {
		member := TeamMember{name, t.Members[name].Role}
		if isRobotOf(t.Name, name) {
			v.Robots = append(v.Robots, member)
		} else {
			v.Members = append(v.Members, member)
		}
	}
	return v
}

func (h *Handler) teamList(r *route.Request) (*route.Page, error) {
	if err := h.requireTeams(r); err != nil {
		return nil, err
	}
	current, err := h.readTeams(r.Context())
	if err != nil {
		return nil, err
	}
	v := &TeamList{Teams: []Team{}, Prefix: h.accessRules().TeamPrefix, Filter: r.Query("filter")}
	for _, t := range current.All() {
		if r.Viewer.MaySeeTeam(t.Team) && matchesFilter(v.Filter, slices.AppendSeq([]string{t.Name}, maps.Keys(t.Members))...) {
			v.Teams = append(v.Teams, h.describeTeam(t.Team))
		}
	}
	return &route.Page{Title: "Teams", Section: "teams", Template: "teams.html", View: v}, nil
}

func (h *Handler) team(r *route.Request) (*route.Page, error) {
	if err := h.requireTeams(r); err != nil {
		return nil, err
	}
	current, err := h.readTeams(r.Context())
	if err != nil {
		return nil, err
	}
	t := current.Teams()[r.PathValue("name")]
	if t == nil || !r.Viewer.MaySeeTeam(t) {
		return nil, errTeamUnknown
	}
	v := &TeamPage{Team: h.describeTeam(t), Repositories: []string{}, MayManage: r.Viewer.MayManageTeam(t)}
	v.OpenedBy = h.accessRules().RulesOpening(t.Namespace)
	all, _, err := h.opt.Running.Store.Repositories(r.Context(), "", math.MaxInt)
	if err != nil {
		return nil, err
	}
	for _, name := range all {
		if t.Has(name) && r.Viewer.MayPull(name) {
			v.Repositories = append(v.Repositories, name)
		}
	}
	quotas, err := h.opt.Usage.QuotasOf(r.Context(), t.Namespace)
	h.noteUnread(&v.Notices, "The quotas", err)
	for i := range quotas {
		quotas[i].Repositories = v.Repositories
	}
	v.Quotas = reports.VisibleQuotas(quotas, r.Viewer)
	if v.MayManage {
		v.Tokens, err = h.tokensOf(r.Context(), func(owner string) bool { return isRobotOf(t.Name, owner) })
		h.noteUnread(&v.Notices, "Some tokens", err)
	}
	return &route.Page{Title: "Team " + t.Name, Section: "teams", Template: "team.html", View: v}, nil
}
