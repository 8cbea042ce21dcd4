package web

import (
	"errors"
	"net/http"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// PasswordForm is the form in which an account chooses a password.
type PasswordForm struct {
	IsChange bool   `json:"-"` // the form asks for the current password instead of an invitation
	Code     string `json:"-"`
	Error    string `json:"error,omitempty"`
}

func (f *PasswordForm) page() *route.Page {
	page := &route.Page{Title: "Choose a password", Template: "password.html", View: f}
	if f.IsChange {
		page.Section = "password"
	}
	return page
}

// again shows the form again after a browser's mistake.
func (f *PasswordForm) again(r *route.Request, err error) (*route.Page, error) {
	err = explainAccountError(err)
	if r.WantsJSON() {
		return nil, err
	}
	failed := r.Explain(err)
	f.Error = failed.Message
	page := f.page()
	page.Status = failed.Status
	return page, nil
}

var errWrongPassword = route.NewProblem(http.StatusForbidden, "The current password is wrong. If you have forgotten it, ask an administrator for a reset.")

func (h *Handler) invitationPage(*route.Request) (*route.Page, error) {
	if !h.accessRules().HasAccounts() {
		return nil, errAccountsOff
	}
	return new(PasswordForm).page(), nil
}

// invitedName tells the form whom an invitation is for, so that a browser can save the password
// with its user name. It does not use up the invitation.
func (h *Handler) invitedName(r *route.Request) (*route.Page, error) {
	if !h.accessRules().HasAccounts() {
		return nil, errAccountsOff
	}
	current, err := h.opt.Accounts.Store.Read(r.Context())
	if err != nil {
		return nil, err
	}
	a := current.Invited(accounts.FindCode(r.PostForm.Get("code")))
	if a == nil {
		return nil, explainAccountError(accounts.ErrInvitation)
	}
	return (&route.Page{Redirect: "invitation"}).WithResult(&ChangedAccount{Name: a.Name}), nil
}

// newPassword returns the password that a request chooses, if the registry accepts changes.
func (h *Handler) newPassword(r *route.Request) (string, error) {
	password := r.PostForm.Get("password")
	switch {
	case !h.accessRules().HasAccounts():
		return "", errAccountsOff
	case r.Viewer.WhyNoRelease != "":
		return "", route.NewProblem(http.StatusForbidden, r.Viewer.WhyNoRelease)
	case r.PostForm.Has("repeated") && r.PostForm.Get("repeated") != password:
		return "", route.BadRequest("The two new passwords differ. Type them again.")
	}
	return password, nil
}

func (h *Handler) acceptInvitation(r *route.Request) (*route.Page, error) {
	form := &PasswordForm{Code: accounts.FindCode(r.PostForm.Get("code"))}
	password, err := h.newPassword(r)
	if err != nil {
		return form.again(r, err)
	}
	name, err := h.opt.Accounts.Store.Accept(r.Context(), form.Code, password)
	if err != nil {
		return form.again(r, err)
	}
	return h.passwordSet(r, name, password, "Your name is "+name+". Use it with your new password here and for docker login."), nil
}

func (h *Handler) changePassword(r *route.Request) (*route.Page, error) {
	if !r.Viewer.HasAccount {
		return nil, route.NewProblem(http.StatusForbidden, `Sign in with the password of an account. For a user of the password file, run "user passwd" on the server.`)
	}
	password, err := h.newPassword(r)
	if err == nil {
		err = h.replacePassword(r, password)
	}
	if err != nil {
		return (&PasswordForm{IsChange: true}).again(r, err)
	}
	return h.passwordSet(r, r.Viewer.Name, password, "Your password was changed. Your tokens and your other sessions have ended, so run docker login again."), nil
}

// replacePassword checks the current password like a login, which limits wrong guesses.
func (h *Handler) replacePassword(r *route.Request, password string) error {
	id, _, err := h.opt.Accounts.Logins.SignIn(r.Request, r.Viewer.Name, r.PostForm.Get("current"))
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
func (h *Handler) passwordSet(r *route.Request, name, password, message string) *route.Page {
	h.opt.Audit(r.Request, access.Record{Action: access.ActionUserPasswd, User: name, For: name})
	next := "access"
	if !r.WantsJSON() && h.opt.Sessions.Login(r.Writer, r.Request, name, password) != nil {
		next = "login"
	}
	return h.confirmed(r, next, message, &ChangedAccount{Name: name})
}
