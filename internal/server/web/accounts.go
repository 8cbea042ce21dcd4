package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// AccountOptions connect the pages to the accounts.
type AccountOptions struct {
	Store  *accounts.Store
	Logins AccountLogins
}

// AccountLogins is the part of access.Authorizer that the pages for accounts use.
type AccountLogins interface {
	SignIn(r *http.Request, user, password string) (id access.Identity, session string, err error)
}

// Account describes a user whose password is stored in the registry.
type Account struct {
	Name         string    `json:"name"`
	Groups       []string  `json:"groups,omitempty"` // the stored groups that count
	Admin        bool      `json:"admin,omitempty"`
	HasPassword  bool      `json:"has_password"`
	InvitedUntil time.Time `json:"invited_until,omitzero"` // it is present while an invitation is valid
	ID           string    `json:"-"`                      // changes with each invitation
}

// IsIn reports whether the account has been given a group.
func (a Account) IsIn(group string) bool { return slices.Contains(a.Groups, group) }

func (h *Handler) addAccountRoutes() {
	h.router.Page("GET /ui/invitation", h.invitationPage)
	route.Handle(h.router, ops.Invite, h.invite)
	route.Handle(h.router, ops.SetGroups, h.setGroups)
	route.Handle(h.router, ops.RemoveUser, h.removeUser)
	route.Handle(h.router, ops.ChangePassword, h.changePassword)
	route.Handle(h.router, ops.AcceptInvitation, h.acceptInvitation)
	route.Handle(h.router, ops.FindInvitation, h.findInvitation)
}

func (h *Handler) addAccounts(r *route.Request, d *Directory, notices *display.Notices) {
	rules := h.accessRules()
	if !rules.HasAccounts() {
		return
	}
	d.HasAccounts = true
	d.AssignableGroups = rules.Accounts.Groups
	current, err := h.opt.Accounts.Store.Read(r.Context())
	if err != nil {
		h.noteUnread(notices, "The accounts", err)
		return
	}
	for _, stored := range current.All() {
		a := Account{ID: stored.ID(), Name: stored.Name, Groups: assignedGroups(stored, rules), HasPassword: stored.PasswordHash() != nil}
		_, a.Admin = rules.Allows(policy.User{Name: a.Name, Groups: a.Groups}, "", policy.Admin)
		if until := stored.InvitedUntil(); until.After(h.opt.Now()) {
			a.InvitedUntil = until
		}
		d.Accounts = append(d.Accounts, a)
	}
}

func assignedGroups(a *accounts.Account, rules *policy.Access) []string {
	return slices.DeleteFunc(a.Groups(), func(group string) bool { return !rules.IsAssignable(group) })
}

var errAccountsOff = route.NewProblem(http.StatusConflict, "Accounts are off. To turn them on, add auth.accounts and policy.access to the configuration.")

// checkAccountChange returns the audit record for an administrator's request, which names the
// account and its groups. It fails unless the request is permitted.
func (h *Handler) checkAccountChange(r *route.Request, action, name string, groups []string) (access.Record, error) {
	record := access.Record{Action: action}
	rules := h.accessRules()
	switch {
	case r.Viewer.IsVisitor():
		return record, route.ErrNoLogin
	case !rules.HasAccounts():
		return record, errAccountsOff
	}
	if err := h.requireAccountManager(r, action); err != nil {
		return record, err
	}
	record.For = strings.TrimSpace(name)
	if err := htpasswd.CheckName(record.For); err != nil {
		return record, route.InField("name", route.BadRequest("This name cannot be used: %s.", err))
	}
	record.Groups = distinct.Sorted(groups)
	for _, group := range record.Groups {
		if !rules.IsAssignable(group) {
			return record, route.InField("groups", route.BadRequest("The group %.64q cannot be assigned, because auth.accounts.groups allows only %q.", group, rules.Accounts.Groups))
		}
	}
	return record, nil
}

// requireAccountManager denies an action on a user unless an administrator requests it in person.
func (h *Handler) requireAccountManager(r *route.Request, action string) error {
	record := access.Record{Action: action}
	// A registry that is read-only because of its backup still lets administrators lock people out.
	isUrgent := action == access.ActionUserRemove && !r.Viewer.ReadOnly
	switch {
	case !r.Viewer.MayManageAccounts():
		return h.denyInPerson(r, record, "Managing accounts requires the admin permission, and a password or a sign-in instead of a token.", "people")
	case r.Viewer.WhyNoRelease != "" && !isUrgent:
		return r.Deny(record, r.Viewer.WhyNoRelease)
	}
	return nil
}

// explainAccountError converts the client's mistakes to a route.Problem.
func explainAccountError(err error) error {
	if invalid, ok := errors.AsType[accounts.InvalidError](err); ok {
		return route.BadRequest("Nothing was changed, because %s.", invalid)
	}
	switch {
	case errors.Is(err, accounts.ErrUnknown):
		return route.InField("name", route.NotFound("There is no account with this name. Users of the password file can be changed only on the server."))
	case errors.Is(err, accounts.ErrExists):
		return route.InField("name", route.NewProblem(http.StatusConflict, "This account already exists. To replace its password or its invitation, reset it on the People page or with --reset."))
	case errors.Is(err, accounts.ErrInvitation):
		return route.InField("code", route.NewProblem(http.StatusForbidden, "This invitation is wrong, used, or expired, or its author was removed. Ask an administrator for a new one."))
	case errors.Is(err, accounts.ErrOutdated):
		return errWrongPassword
	}
	return err
}

func (h *Handler) invite(r *route.Request, request ops.InviteRequest) (*route.Reply[ops.Invitation], error) {
	action := access.ActionUserInvite
	if request.Reset {
		action = access.ActionUserReset
	}
	record, err := h.checkAccountChange(r, action, request.Name, request.Groups)
	if err != nil {
		return nil, err
	}
	inFile, err := h.opt.Users()
	if err != nil {
		return nil, err
	}
	if slices.Contains(inFile, record.For) {
		const message = `The password file has a user with this name. Choose another name, or run "user passwd" on the server to reset that password.`
		return nil, route.InField("name", route.NewProblem(http.StatusConflict, message))
	}
	if !request.Reset && !request.Adopt {
		if err := h.requireNoInheritance(r.Context(), record.For); err != nil {
			return nil, err
		}
	}
	warnings, err := h.inheritance(r.Context(), record.For)
	if err != nil {
		return nil, err
	}
	team, role, err := h.invitedTo(r, record.For, request)
	if err != nil {
		return nil, err
	}
	a, code, err := h.opt.Accounts.Store.Invite(r.Context(), record.For, r.Viewer.Name, record.Groups, request.Reset)
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, explainAccountError(err)
	}
	user := a.User()
	// The link cannot be shown again, so the remaining steps must not fail the request.
	if team != nil && h.setRole(r, team, user, role) != nil {
		warnings = append(warnings, "the account could not be added to the team, so add it on the team's page")
	}
	if current, err := h.readTeams(r.Context()); err == nil {
		user.TeamSource = current
	} else {
		warnings = append(warnings, "the teams could not be read, so their permissions are not listed")
	}
	// Browsers send a fragment neither in requests nor in the Referer header.
	link := h.opt.PublicURL(r.Request).JoinPath("ui/invitation")
	link.Fragment = code
	v := ops.Invitation{Name: a.Name, Groups: assignedGroups(a, h.accessRules()), URL: link.String(), Expires: a.InvitedUntil(), Warnings: warnings}
	v.Permissions = h.opt.Running.Store.Rules().PermissionsOf(user)
	page := &route.Page{Title: "Invitation", Section: "people", Template: "invited.html", View: v, Status: http.StatusCreated}
	return &route.Reply[ops.Invitation]{Result: v, Status: page.Status, Page: page}, nil
}

// requireNoInheritance fails if a new account would get the home or the rules of an earlier user
// with its name.
func (h *Handler) requireNoInheritance(ctx context.Context, name string) error {
	current, err := h.opt.Accounts.Store.Read(ctx)
	if err != nil {
		return err
	}
	if current.Find(name) != nil {
		return nil // The invitation itself fails.
	}
	err = h.peopleReader().CheckInheritsNothing(ctx, name, h.storedRepositories())
	if inheritance, ok := errors.AsType[people.InheritanceError](err); ok {
		const remedy = " To pass that on to the new account, select “Adopt from an earlier user”, or add --adopt."
		return route.InField("adopt", route.NewProblem(http.StatusConflict, sentence(inheritance)+remedy))
	}
	return err
}

// invitedTo returns the team that an invitation names, or nil, and the role in it.
func (h *Handler) invitedTo(r *route.Request, name string, request ops.InviteRequest) (*teams.Team, policy.Role, error) {
	if request.Team == "" {
		return nil, "", nil
	}
	team, _, err := h.checkTeamChange(r, access.ActionTeamAdd, request.Team)
	if err != nil {
		return nil, "", err
	}
	role := policy.Role(request.Role)
	if role == "" && request.Reset {
		return nil, "", route.NewProblem(http.StatusBadRequest, "A reset keeps the user's roles. Omit the team, or name the new role.")
	}
	role = cmp.Or(role, policy.Reader)
	return team, role, route.InField("name", explainTeamError(teams.CheckMember(team.Name, name, role)))
}

// inheritance describes the rules and the home that belong to any user with a name, and the users
// with whom that name can be confused.
func (h *Handler) inheritance(ctx context.Context, name string) (warnings []string, err error) {
	local, _ := h.localUsers(ctx) // The change itself reports unreadable users.
	warnings = accounts.CaseWarnings(name, local)
	rules := h.opt.Running.Store.Rules()
	if naming := rules.Naming(name); len(naming) > 0 {
		warnings = append(warnings, fmt.Sprintf("these rules name %s, and apply to any user with this name: %s", name, strings.Join(naming, ", ")))
	}
	home := rules.Access.HomeOf(name)
	if len(home) == 0 {
		return warnings, nil
	}
	repositories, _, err := h.opt.Running.Store.Repositories(ctx, "", math.MaxInt)
	if slices.ContainsFunc(repositories, home.Match) {
		warnings = append(warnings, fmt.Sprintf("the home %s has repositories, which belong to any user with this name", strings.Join(home, ", ")))
	}
	return warnings, err
}

func (h *Handler) setGroups(r *route.Request, request ops.SetGroupsRequest) (*route.Reply[ops.ChangedAccount], error) {
	record, err := h.checkAccountChange(r, access.ActionUserGroups, request.Name, request.Groups)
	if err != nil {
		return nil, err
	}
	err = h.opt.Accounts.Store.SetGroups(r.Context(), record.For, record.Groups)
	r.Audit(record.WithOutcome(err))
	if err != nil {
		return nil, explainAccountError(err)
	}
	return confirm(h, r, "people", "Saved the groups of "+record.For+".", ops.ChangedAccount{Name: record.For}), nil
}

func (h *Handler) removeUser(r *route.Request, request ops.RemoveUserRequest) (*route.Reply[ops.ChangedAccount], error) {
	name := strings.TrimSpace(request.Name)
	request.Name = name
	if err := h.checkRemoval(r, request); err != nil {
		return nil, err
	}
	warnings, err := h.peopleOperator(r).RemoveUser(r.Context(), request)
	if err != nil {
		return nil, h.explainRemovalError(err)
	}
	message := "Removed " + name
	if !h.opt.Issuers.HasUser(name) {
		inherited, _ := h.inheritance(r.Context(), name) // The removal has succeeded anyway.
		warnings = append(warnings, inherited...)
		message = "Removed the account " + name
	}
	if request.DryRun {
		message = "Nothing was changed"
	}
	return confirm(h, r, "people", withWarnings(message, warnings), ops.ChangedAccount{Name: name, Warnings: warnings}), nil
}

func (h *Handler) explainRemovalError(err error) error {
	if unknown, ok := errors.AsType[*people.UnknownUserError](err); ok {
		return route.InField("name", route.NotFound(sentence(unknown)))
	}
	if errors.Is(err, people.ErrUnfinished) {
		h.opt.Logger.Error("cannot finish the removal of a user", "error", err)
		return route.NewProblem(http.StatusServiceUnavailable, sentence(people.ErrUnfinished)+" "+route.StorageMessage(err))
	}
	return explainAccountError(err)
}

// checkRemoval is checkAccountChange for a removal, which can also name a user of an issuer.
func (h *Handler) checkRemoval(r *route.Request, request ops.RemoveUserRequest) error {
	name := request.Name
	hasColon := strings.Contains(name, ":")
	if len(h.opt.Issuers) == 0 || (!hasColon && !request.OnlyOfIssuer) {
		_, err := h.checkAccountChange(r, access.ActionUserRemove, name, nil)
		return err
	}
	if r.Viewer.IsVisitor() {
		return route.ErrNoLogin
	}
	if err := h.requireAccountManager(r, access.ActionUserRemove); err != nil {
		return err
	}
	if !hasColon {
		return route.InField("name", route.BadRequest("Write the name with its issuer, as in %s:%.64s.", h.opt.Issuers[0], name))
	}
	if err := h.opt.Issuers.CheckUser(name); err != nil {
		return route.InField("name", route.BadRequest("This name cannot be used: %s.", err))
	}
	return nil
}
