package web

import (
	"errors"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// PasswordForm describes the form for a new password.
type PasswordForm struct {
	IsChange bool   `json:"-"`               // the form asks for the current password instead of an invitation
	Error    string `json:"error,omitempty"` // always empty, and kept for compatibility
}

func (f *PasswordForm) page() *route.Page {
	page := &route.Page{Title: "Choose a password", Template: "password.html", View: f}
	if f.IsChange {
		page.Section = "password"
	}
	return page
}

// explainPasswordError is explainAccountError for a form in which only the password can be invalid.
func explainPasswordError(err error) error {
	if errors.As(err, new(accounts.InvalidError)) {
		return route.InField("password", explainAccountError(err))
	}
	return explainAccountError(err)
}

var errWrongPassword = route.InField("current",
	route.NewProblem(http.StatusForbidden, "The current password is wrong. If you have forgotten it, ask an administrator for a reset."))

func (h *Handler) invitationPage(*route.Request) (*route.Page, error) {
	if !h.accessRules().HasAccounts() {
		return nil, errAccountsOff
	}
	return new(PasswordForm).page(), nil
}

// findInvitation tells the form whom an invitation is for, so that a browser can save the
// password with its user name. It does not use up the invitation.
func (h *Handler) findInvitation(r *route.Request, request ops.FindInvitationRequest) (*route.Reply[ops.ChangedAccount], error) {
	if !h.accessRules().HasAccounts() {
		return nil, errAccountsOff
	}
	a, err := h.peopleOperator(r).Invited(r.Context(), accounts.FindCode(request.Code))
	if err != nil {
		return nil, explainAccountError(err)
	}
	result := ops.ChangedAccount{Name: a.Name}
	return &route.Reply[ops.ChangedAccount]{Result: result, Page: &route.Page{Redirect: "invitation", View: result}}, nil
}

// checkNewPassword fails unless the registry accepts changes, and a form has the password twice.
func (h *Handler) checkNewPassword(r *route.Request, chosen ops.NewPassword) error {
	switch {
	case !h.accessRules().HasAccounts():
		return errAccountsOff
	case r.Viewer.WhyNoRelease != "":
		return route.NewProblem(http.StatusForbidden, r.Viewer.WhyNoRelease)
	case chosen.Repeated != nil && *chosen.Repeated != chosen.Password:
		return route.InField("password", route.BadRequest("The two new passwords differ. Type them again."))
	}
	return nil
}

func (h *Handler) acceptInvitation(r *route.Request, request ops.AcceptInvitationRequest) (*route.Reply[ops.ChangedAccount], error) {
	if err := h.checkNewPassword(r, request.NewPassword); err != nil {
		return nil, err
	}
	name, err := h.peopleOperator(r).Accept(r.Context(), accounts.FindCode(request.Code), request.Password)
	if err != nil {
		return nil, explainPasswordError(err)
	}
	return h.passwordSet(r, name, request.Password, "Your name is "+name+". Use it with your new password here and for docker login."), nil
}

func (h *Handler) changePassword(r *route.Request, request ops.ChangePasswordRequest) (*route.Reply[ops.ChangedAccount], error) {
	if !r.Viewer.HasAccount {
		return nil, route.NewProblem(http.StatusForbidden, `Sign in with the password of an account. For a user of the password file, run "user passwd" on the server.`)
	}
	err := h.checkNewPassword(r, request.NewPassword)
	if err == nil {
		err = h.replacePassword(r, request.Current, request.Password)
	}
	if err != nil {
		return nil, explainPasswordError(err)
	}
	return h.passwordSet(r, r.Viewer.Name, request.Password, "Your password was changed. Your tokens and your other sessions have ended, so run docker login again."), nil
}

// replacePassword checks the current password like a login, which limits wrong guesses.
func (h *Handler) replacePassword(r *route.Request, current, password string) error {
	id, _, err := h.opt.Accounts.Logins.SignIn(r.Request, r.Viewer.Name, current)
	switch refusal, isRefused := errors.AsType[*api.Refusal](err); {
	case isRefused && refusal.Status == http.StatusTooManyRequests:
		return route.NewProblem(refusal.Status, "Too many wrong passwords. Try again in a moment.")
	case isRefused:
		return errWrongPassword
	case err != nil:
		return err
	}
	return h.opt.Accounts.Store.ChangePassword(r.Context(), r.Viewer.Name, id.Credential, password)
}

// passwordSet records a new password, and signs a browser in with it.
func (h *Handler) passwordSet(r *route.Request, name, password, message string) *route.Reply[ops.ChangedAccount] {
	h.opt.Audit(r.Request, access.Record{Action: access.ActionUserPasswd, User: name, For: name})
	next := "access"
	if !r.WantsJSON() && h.opt.Sessions.Login(r.Writer, r.Request, name, password) != nil {
		next = "login"
	}
	return confirm(h, r, next, message, ops.ChangedAccount{Name: name})
}
