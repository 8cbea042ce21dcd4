package web

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/teamfile"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// planTeams compares a file with the teams. Without the admin permission, the file may name only
// teams that the viewer may see, and may change only those that the viewer leads.
func (h *Handler) planTeams(r *route.Request, request ops.PlanTeamsRequest) (plan ops.TeamPlan, _ error) {
	if err := h.requireTeams(r); err != nil {
		return plan, err
	}
	current, err := h.readTeams(r.Context())
	if err != nil {
		return plan, err
	}
	if !r.Viewer.Admin && !slices.ContainsFunc(slices.Collect(maps.Values(current.Teams())), r.Viewer.MayManageTeam) {
		return plan, errNotLead
	}
	if request.AllTeams && !r.Viewer.Admin {
		return plan, route.NewProblem(http.StatusForbidden, "Comparing all teams with a file requires the admin permission.")
	}
	file, err := teamfile.Parse([]byte(request.File))
	if err != nil {
		return plan, route.InField("file", route.BadRequest("The file cannot be read: %s.", err))
	}
	for _, t := range file {
		if !r.Viewer.MaySeeTeam(current.Teams()[t.Name]) {
			return plan, errNotLeadOf(t.Name)
		}
	}
	registry, err := h.describeForPlan(r.Context(), current, file)
	if err != nil {
		return plan, err
	}
	registry.Caller = r.Viewer.Name
	plan = teamfile.Plan(file, registry, request.RemoveRobots)
	for _, change := range plan.Changes {
		if !r.Viewer.Admin && !r.Viewer.MayManageTeam(current.Teams()[change.Team]) {
			return ops.TeamPlan{}, errNotLeadOf(change.Team)
		}
	}
	for _, t := range current.All() {
		isListed := slices.ContainsFunc(file, func(listed teamfile.Team) bool { return listed.Name == t.Name })
		if !isListed && r.Viewer.MaySeeTeam(t.Team) {
			plan.Omitted = append(plan.Omitted, t.Name)
		}
	}
	plan.Warnings, err = h.predictWarnings(r.Context(), current, plan.Changes, request.KeepTokens)
	return plan, err
}

// predictWarnings returns the warnings that the changes will cause, by making them in copies of the
// teams.
func (h *Handler) predictWarnings(ctx context.Context, current *teams.Snapshot, changes []ops.TeamChange, keepTokens bool) (warnings []string, _ error) {
	local, err := h.localUsers(ctx)
	if err != nil {
		return nil, err
	}
	copies := make(map[string]*teams.Team)
	for _, change := range changes {
		if copies[change.Team] == nil {
			copies[change.Team] = copyOfTeam(current, change.Team)
		}
		t := copies[change.Team]
		switch change.Action {
		case ops.TeamCreated:
		case ops.MemberRemoved:
			predicted, err := h.afterLeaving(ctx, h.peopleReader(), t, change.Member, ops.Leaving{KeepTokens: keepTokens, DryRun: true})
			if err != nil {
				predicted = append(predicted, "some tokens could not be read, so check who has created those of robots")
			}
			warnings = append(warnings, predicted...)
			delete(t.Members, change.Member)
		default:
			warnings = append(warnings, h.roleWarnings(ctx, t, change.Member, change.Role)...)
			t.Members[change.Member] = policy.Member{Role: change.Role, Account: local[change.Member].Account}
		}
	}
	return warnings, nil
}

// copyOfTeam returns a team whose members the caller may change. A missing team has none.
func copyOfTeam(current *teams.Snapshot, name string) *teams.Team {
	var copied teams.Team
	roles := &policy.Team{Name: name, Members: make(map[string]policy.Member)}
	if t := current.Find(name); t != nil {
		copied = *t
		roles.Namespace = t.Namespace
		maps.Copy(roles.Members, t.Members)
	}
	copied.Team = roles
	return &copied
}

// errNotLeadOf does not reveal whether a team exists.
func errNotLeadOf(team string) error {
	const text = "You do not lead a team named %q. Take it out of the file, or let an administrator apply the file."
	return route.NewProblem(http.StatusForbidden, fmt.Sprintf(text, team))
}

// describeForPlan reads the users and the repositories only once, however large the file is.
func (h *Handler) describeForPlan(ctx context.Context, current *teams.Snapshot, file []teamfile.Team) (teamfile.Registry, error) {
	local, err := h.localUsers(ctx)
	if err != nil {
		return teamfile.Registry{}, err
	}
	registry := teamfile.Registry{Teams: make(map[string]ops.Team), MaxMembers: teams.MaxMembers, CheckNew: h.accessRules().CheckNewTeam}
	registry.CheckMember = func(team, name string, role policy.Role) error { return h.checkListedMember(team, name, role, local) }
	for name, t := range current.Teams() {
		registry.Teams[name] = h.describeTeam(t, local)
	}
	var missing []string
	for _, t := range file {
		if current.Find(t.Name) == nil {
			missing = append(missing, t.Name)
		}
	}
	if len(missing) > 0 {
		registry.Occupied, err = h.occupiedNamespaces(ctx, missing...)
	}
	return registry, err
}

// checkListedMember accepts the same names as findMember. local is the result of localUsers.
func (h *Handler) checkListedMember(team, name string, role policy.Role, local map[string]policy.User) error {
	if err := teams.CheckMember(team, name, role); err != nil {
		return err
	}
	_, exists := local[name]
	switch {
	case exists, h.needsNoLocalUser(name):
		return nil
	case strings.Contains(name, ":"):
		return fmt.Errorf("write a robot as robot:NAME, and others as ISSUER:NAME or group:ISSUER:NAME; the issuers are %q", h.opt.Issuers)
	}
	reasons := append([]string{"there is no user with this name; invite the user first, or take the name out of the file"}, accounts.CaseWarnings(name, local)...)
	return errors.New(strings.Join(reasons, "; "))
}
