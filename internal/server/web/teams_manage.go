package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamimmutable"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// errNotLead refuses a change by somebody who does not manage the team, whether or not it exists.
var errNotLead = route.NewProblem(http.StatusForbidden, "Only its leads and administrators can change a team, with a password or a sign-in instead of a token.")

// checkTeamChange returns the team that a request names, which is nil only for its creation, and
// the audit record. It fails unless the request is permitted. It bypasses the cache, so that a lead
// who has just been removed cannot undo that.
func (h *Handler) checkTeamChange(r *route.Request, action, team string) (*teams.Team, access.Record, error) {
	record := access.Record{Action: action, Team: strings.TrimSpace(team)}
	if err := h.requireTeams(r); err != nil {
		return nil, record, err
	}
	if err := policy.CheckTeamName(record.Team); err != nil {
		return nil, record, route.InField("team", route.BadRequest("This name cannot be used: %s.", err))
	}
	isRemoval := action == access.ActionTeamRemove || action == access.ActionTeamRemoveMember || action == access.ActionTeamWebhookRemove
	needsAdmin := action == access.ActionTeamRemove || action == access.ActionTeamCreate
	// A registry that is read-only because of its backup can still lock people out.
	isUrgent := isRemoval && !r.Viewer.ReadOnly
	current, err := h.readTeams(r.Context())
	if err != nil {
		return nil, record, err
	}
	t := current.Find(record.Team)
	mayManage := r.Viewer.MayManageTeam(current.Teams()[record.Team])
	switch {
	case needsAdmin && !r.Viewer.MayManageAccounts():
		err = h.denyInPerson(r, record, "Creating or removing a team requires the admin permission, and a password or a sign-in instead of a token.", "teams")
	case !mayManage && r.Viewer.IsInPerson():
		err = h.denyInPerson(r, record, "Only its leads and administrators can change a team, and you are neither.", "team/"+record.Team)
	case !mayManage:
		err = h.denyInPerson(r, record, errNotLead.Message, "team/"+record.Team)
	case r.Viewer.WhyNoRelease != "" && !isUrgent:
		err = r.Deny(record, r.Viewer.WhyNoRelease)
	case t == nil && action != access.ActionTeamCreate:
		err = errTeamUnknown
	}
	return t, record, err
}

// checkTeamPreview is like checkTeamChange, but also admits a token or a CI job that has the admin
// permission, because a preview changes nothing.
func (h *Handler) checkTeamPreview(r *route.Request, action, team string) (*teams.Team, error) {
	if !r.Viewer.Admin || r.Viewer.IsInPerson() {
		t, _, err := h.checkTeamChange(r, action, team)
		return t, err
	}
	return h.findVisibleTeam(r, strings.TrimSpace(team))
}

// explainTeamError converts the client's mistakes to a route.Problem.
func explainTeamError(err error) error {
	if invalid, ok := errors.AsType[teams.InvalidError](err); ok {
		refusal := route.BadRequest("Nothing was changed, because %s.", invalid)
		if blamed, ok := errors.AsType[teams.FieldError](err); ok {
			return route.InField(blamed.Field, refusal)
		}
		return refusal
	}
	if conflict, ok := errors.AsType[teams.ConflictError](err); ok {
		return route.NewProblem(http.StatusConflict, fmt.Sprintf("Nothing was changed, because %s.", conflict))
	}
	switch {
	case errors.Is(err, teams.ErrExists):
		return route.NewProblem(http.StatusConflict, "A team with this name already exists.")
	case errors.Is(err, teams.ErrNotMember):
		return route.NotFound("The team has no member with this name.")
	}
	return err
}

// teamChanged confirms a change on the tab that lists a member, who may be "".
func (h *Handler) teamChanged(r *route.Request, t *teams.Team, member, message string, warnings ...string) *route.Reply[ops.ChangedTeam] {
	next := "teams"
	if current, err := h.readTeams(r.Context()); err == nil && current.Find(t.Name) != nil && r.Viewer.MaySeeTeam(current.Teams()[t.Name]) {
		next = tabOf(t.Name, member)
	}
	return confirm(h, r, next, withWarnings(message, warnings), ops.ChangedTeam{Name: t.Name, Namespace: t.Namespace, Warnings: warnings})
}

func (h *Handler) createTeam(r *route.Request, request ops.CreateTeamRequest) (*route.Reply[ops.ChangedTeam], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamCreate, request.Team)
	if err != nil {
		return nil, err
	}
	if t != nil {
		return nil, route.InField("team", explainTeamError(teams.ErrExists))
	}
	if err := h.accessRules().CheckNewTeam(record.Team); err != nil {
		return nil, route.NewProblem(http.StatusConflict, fmt.Sprintf("The team was not created, because %s.", err))
	}
	var lead policy.User
	if name := strings.TrimSpace(request.Lead); name != "" {
		if lead, err = h.findMember(r, record.Team, name, policy.Lead); err != nil {
			return nil, route.InField("lead", err)
		}
	}
	if !request.Adopt {
		if err := h.requireUnused(r.Context(), record.Team); err != nil {
			return nil, err
		}
	}
	t, err = h.opt.Teams.Create(r.Context(), h.accessRules().NamespaceOf(record.Team))
	r.Audit(record.WithOutcome(err))
	if err == nil && lead.Name != "" {
		err = h.setRole(r, t, lead, policy.Lead)
	}
	if err != nil {
		return nil, explainTeamError(err)
	}
	return h.teamChanged(r, t, "", "Created the team "+t.Name, h.peopleReader().MisspelledMember(r.Context(), lead.Name)...), nil
}

// requireUnused fails if the namespace of a new team has images.
func (h *Handler) requireUnused(ctx context.Context, team string) error {
	occupied, err := h.occupiedNamespaces(ctx, team)
	if namespace, ok := occupied[team]; ok {
		const text = "%s already has images, possibly deleted ones. To give them to the new team, select “Adopt existing images”, or add --adopt."
		return route.InField("adopt", route.NewProblem(http.StatusConflict, fmt.Sprintf(text, namespace)))
	}
	return err
}

// occupiedNamespaces returns those namespaces of future teams that have images, including deleted
// ones that can be restored. The keys are the teams' names.
func (h *Handler) occupiedNamespaces(ctx context.Context, future ...string) (map[string]string, error) {
	rules := h.accessRules()
	repositories, err := h.storedRepositories().Occupied(ctx, func(repository string) bool {
		team, ok := rules.TeamName(repository)
		return ok && slices.Contains(future, team)
	})
	occupied := make(map[string]string)
	for _, repository := range repositories {
		team, _ := rules.TeamName(repository)
		occupied[team] = rules.NamespaceOf(team)
	}
	return occupied, err
}

func (h *Handler) storedRepositories() people.Repositories {
	return people.Repositories{Store: h.opt.Running.Store, DeletedIn: h.opt.Usage.DeletedIn}
}

func (h *Handler) removeTeam(r *route.Request, request ops.TeamRequest) (*route.Reply[ops.ChangedTeam], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamRemove, request.Team)
	if err != nil {
		return nil, err
	}
	if err := teamimmutable.CheckRemovable(r.Context(), h.opt.Running.Store, t.Team); err != nil {
		return nil, explainTeamError(err)
	}
	err = h.opt.Teams.Remove(r.Context(), t)
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, err
	}
	h.revokeEnded(r, func(owner string) bool { return policy.IsRobotOf(t.Name, owner) })
	if err := h.opt.TeamHooks.RemoveAll(r.Context(), t); err != nil { // They send nothing without their team.
		h.opt.Logger.Warn("cannot remove the webhooks of a removed team", "team", t.Name, "error", err)
	}
	return h.teamChanged(r, t, "", "Removed the team "+t.Name+". Its images stay in "+t.Namespace), nil
}

// revokeEnded revokes the tokens of removed robots. It only tidies up, because these tokens no
// longer work, so it merely logs a failure.
func (h *Handler) revokeEnded(r *route.Request, isRemoved func(owner string) bool) {
	list, err := h.tokensOf(r.Context(), isRemoved)
	for _, t := range list {
		err = errors.Join(err, h.revoke(r, t.ID))
	}
	if err != nil {
		h.opt.Logger.Warn("cannot revoke the tokens of a removed robot", "error", err)
	}
}

// needsNoLocalUser reports whether a member is neither an account nor a user of the password file.
func (h *Handler) needsNoLocalUser(name string) bool {
	return name == policy.EveryLogin || tokens.IsAnyRobot(name) || h.opt.Issuers.HasUser(strings.TrimPrefix(name, "group:"))
}

// findMember returns the user that a typed name stands for, if it can have a role in a team.
func (h *Handler) findMember(r *route.Request, team, name string, role policy.Role) (policy.User, error) {
	user := policy.User{Name: name}
	if err := teams.CheckMember(team, name, role); err != nil {
		return user, explainTeamError(err)
	}
	switch {
	case h.needsNoLocalUser(name):
		return user, nil
	case strings.Contains(name, ":"):
		return user, route.BadRequest("Write a robot as robot:NAME, and others as ISSUER:NAME or group:ISSUER:NAME. The issuers are %q.", h.opt.Issuers)
	}
	found, exists, err := h.peopleReader().LocalUser(r.Context(), name)
	if err != nil {
		return user, err
	}
	if exists {
		return found, nil
	}
	local, err := h.localUsers(r.Context())
	if err != nil {
		return user, err
	}
	message := withWarnings("There is no user with this name", accounts.CaseWarnings(name, local))
	if issuers := h.signInIssuers(r); len(issuers) > 0 {
		message += fmt.Sprintf(" For a user of single sign-on, write %s:%s.", issuers[0], name)
	}
	return user, route.NotFound(message + " An administrator can invite new users.")
}

func (h *Handler) setRole(r *route.Request, t *teams.Team, user policy.User, role policy.Role) error {
	err := h.opt.Teams.SetRole(r.Context(), t, user, role)
	r.Audit(access.Record{Action: access.ActionTeamAdd, Team: t.Name, For: user.Name, Role: role}.WithOutcome(err))
	return err
}

func (h *Handler) addMember(r *route.Request, request ops.AddMemberRequest) (*route.Reply[ops.ChangedTeam], error) {
	t, _, err := h.checkTeamChange(r, access.ActionTeamAdd, request.Team)
	if err != nil {
		return nil, err
	}
	name := strings.TrimSpace(request.Member)
	field := "member"
	if request.Robot != nil {
		field = "robot"
		name = policy.TeamRobot(strings.TrimSpace(*request.Robot), t.Name)
	}
	role := policy.Role(request.Role)
	user, err := h.findMember(r, t.Name, name, role)
	if err != nil {
		return nil, route.InField(field, err)
	}
	if current := t.Members[name].Role; request.OnlyNew && current != "" {
		message := fmt.Sprintf(`%s is already a %s of this team. For another role, use "Change role" in the list.`, name, current)
		return nil, route.InField(field, route.NewProblem(http.StatusConflict, message))
	}
	if err := h.setRole(r, t, user, role); err != nil {
		return nil, explainTeamError(err)
	}
	return h.teamChanged(r, t, name, fmt.Sprintf("%s is now a %s", name, role), h.roleWarnings(r.Context(), t, name, role)...), nil
}

// roleWarnings returns the warnings about giving a role. t is the team before the change.
func (h *Handler) roleWarnings(ctx context.Context, t *teams.Team, name string, role policy.Role) []string {
	warnings := append(h.peopleReader().MisspelledMember(ctx, name), accounts.CaseWarnings(name, t.Members)...)
	if own := name + "@" + t.Name; tokens.IsRobot(name) && t.Members[own].Role != "" {
		warnings = append(warnings, fmt.Sprintf("%s is a robot outside the teams, whereas this team's own robot is %s", name, own))
	}
	if role != policy.Lead {
		warnings = append(warnings, h.leftByLead(ctx, t, name)...)
	} else if h.accessRules().IsGuest(strings.TrimPrefix(name, "group:")) {
		const text = `the entry "users" does not include %s, but a lead can create a robot, which may pull what "users" may pull`
		warnings = append(warnings, fmt.Sprintf(text, name))
	}
	return warnings
}

func (h *Handler) removeMember(r *route.Request, request ops.RemoveMemberRequest) (*route.Reply[ops.ChangedTeam], error) {
	t, record, err := h.checkTeamChange(r, access.ActionTeamRemoveMember, request.Team)
	if err != nil {
		return nil, err
	}
	name := strings.TrimSpace(request.Member)
	isMember := t.Members[name].Role != "" // RemoveMember also accepts a robot that has just ended.
	if request.DryRun {
		if !isMember {
			return nil, explainTeamError(teams.ErrNotMember)
		}
		warnings, err := h.afterLeaving(r.Context(), h.peopleReader(), t, name, request.Leaving)
		return h.teamChanged(r, t, name, "Nothing was changed", warnings...), err
	}
	record.For = name
	// Only the membership shows a repetition that work is left, so it ends after the tokens.
	var revoked []string
	if isMember && isPerson(name) && !request.KeepTokens {
		_, revoked, err = revokeCreated(r.Context(), h.peopleOperator(r), t, name, request.Leaving)
	}
	if err != nil {
		r.Audit(record.WithOutcome(err))
		return nil, h.demoteLeaver(r, t, name, revoked, err)
	}
	err = h.opt.Teams.RemoveMember(r.Context(), t, name)
	if !errors.Is(err, teams.ErrNotMember) {
		r.Audit(record.WithOutcome(err))
	}
	if err != nil {
		return nil, explainTeamError(err)
	}
	if policy.IsRobotOf(t.Name, name) {
		h.revokeEnded(r, func(owner string) bool { return owner == name })
	}
	// The member could still create tokens during the first revocation.
	warnings, err := h.afterLeaving(r.Context(), h.peopleOperator(r), t, name, request.Leaving)
	if err != nil {
		h.opt.Logger.Error("cannot revoke the tokens that a removed member has created", "team", t.Name, "member", name, "error", err)
		const text = "%s was removed, but the robots' tokens that this member has created during the removal may still work, so revoke them on the Robots tab. %s"
		return nil, route.NewProblem(http.StatusServiceUnavailable, fmt.Sprintf(text, name, route.StorageMessage(err)))
	}
	return h.teamChanged(r, t, name, "Removed "+name+" from the team", slices.Concat(revoked, warnings)...), nil
}

// demoteLeaver makes a member whose tokens could not all be revoked a reader, who can neither push
// nor create tokens. It returns the error of the unfinished removal.
func (h *Handler) demoteLeaver(r *route.Request, t *teams.Team, name string, warnings []string, cause error) error {
	h.opt.Logger.Error("cannot revoke the tokens that a leaving member has created", "team", t.Name, "member", name, "error", cause)
	member := t.Members[name]
	if member.Role == policy.Lead { // A repetition no longer finds a lead.
		warnings = append(warnings, h.settingsOfLead(r.Context(), t, name)...)
	}
	role := policy.Reader
	if member.Role != role && h.setRole(r, t, policy.User{Name: name, Account: member.Account}, role) != nil {
		role = member.Role
	}
	const text = "The robots' tokens that %s has created may still work, so repeat the removal. Until then, this member is a %s. " +
		"To remove the member without revoking them, add --keep-tokens"
	return route.NewProblem(http.StatusServiceUnavailable, withWarnings(fmt.Sprintf(text, name, role), warnings)+" "+route.StorageMessage(cause))
}

func isPerson(member string) bool {
	return !strings.HasPrefix(member, "group:") && !tokens.IsAnyRobot(member)
}

// revokeCreated is people.Operator.RevokeCreated for the tokens of a team's own robots, which it
// also returns.
func revokeCreated(ctx context.Context, o people.Operator, t *teams.Team, member string, request ops.Leaving) (_ people.RobotTokens, warnings []string, err error) {
	robots, unread := o.RobotTokens(ctx, isOwnRobot(t))
	warnings, err = o.RevokeCreated(ctx, robots, member, request)
	if !request.KeepTokens {
		err = cmp.Or(err, unread)
	}
	return robots, warnings, err
}

// afterLeaving revokes the tokens that a removed member has created for the team's own robots, and
// returns the warnings of the removal. The member may have been demoted since creating them.
func (h *Handler) afterLeaving(ctx context.Context, o people.Operator, t *teams.Team, member string, request ops.Leaving) (warnings []string, err error) {
	if !isPerson(member) {
		return h.leftByLead(ctx, t, member), nil
	}
	robots, warnings, err := revokeCreated(ctx, o, t, member, request)
	if t.Members[member].Role == policy.Lead {
		warnings = slices.Concat(warnings, h.settingsOfLead(ctx, t, member), robots.OfUnknownCreators())
	}
	return warnings, err
}

func isOwnRobot(t *teams.Team) func(name string) bool {
	return func(name string) bool { return policy.IsRobotOf(t.Name, name) && t.Members[name].Role != "" }
}

// leftByLead is settingsOfLead with the robots' tokens, for a change that revokes none of them.
func (h *Handler) leftByLead(ctx context.Context, t *teams.Team, member string) []string {
	if t.Members[member].Role != policy.Lead {
		return nil
	}
	warnings := h.settingsOfLead(ctx, t, member)
	robots, err := h.peopleReader().RobotTokens(ctx, isOwnRobot(t))
	if err != nil {
		warnings = append(warnings, "some tokens could not be read, so check who has created those of robots")
	}
	return append(warnings, robots.Kept(mayBe(member))...)
}

// settingsOfLead describes the retention rules and webhooks that a former lead has created, and
// warns if the team has no other lead.
func (h *Handler) settingsOfLead(ctx context.Context, t *teams.Team, member string) []string {
	rules := teamretention.LeftBehind(ctx, h.opt.Teams.Records(), []*teams.Team{t}, mayBe(member))
	hooks := teamhooks.LeftBehind(ctx, h.opt.Teams.Records(), []*teams.Team{t}, mayBe(member))
	return slices.Concat(h.peopleReader().LastLead(ctx, t.Team, member), rules, hooks)
}

// mayBe returns a test for the users whom a member can stand for. Only an issuer knows the members
// of its user groups, so each of its users may be one.
func mayBe(member string) func(user string) bool {
	return func(user string) bool {
		issuer, _, hasIssuer := strings.Cut(user, ":")
		return user == member || (hasIssuer && strings.HasPrefix(member, "group:"+issuer+":"))
	}
}
