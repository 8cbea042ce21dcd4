package web

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Sessions authenticates viewers. The session cookie is valid only below /ui/.
type Sessions interface {
	// Viewer returns the user who has sent a request. If authentication fails, it returns an
	// anonymous viewer.
	Viewer(r *http.Request) *access.Viewer
	// Providers returns the OIDC issuers with which users can sign in.
	Providers(r *http.Request) []access.Provider
	// Login checks a name and a password, and sets the cookie. Its error is shown to the user.
	Login(w http.ResponseWriter, r *http.Request, name, password string) error
	// Logout ends the session and removes the cookie.
	Logout(w http.ResponseWriter, r *http.Request) error
}

// Login describes the ways to sign in.
type Login struct {
	Next      string            `json:"-"` // the page to return to, below /ui/
	Providers []access.Provider `json:"providers,omitempty"`
	Error     string            `json:"error,omitempty"` // why a form was refused
}

// Session describes the state of the session cookie.
type Session struct {
	SignedIn bool `json:"signed_in"`
}

// next returns the page to open after signing in, relative to /ui/, given the URL path s that the
// client has requested. To prevent an open redirect, it returns "" for any path that is not below
// /ui/. It also returns "" for the login and logout routes.
func (h *Handler) next(r *route.Request, s string) string {
	rest, ok := strings.CutPrefix(s, h.Base(r.Request))
	if !ok || strings.HasPrefix(rest, "log") || strings.ContainsAny(rest, "\\\r\n") || strings.HasPrefix(rest, "/") || strings.Contains(rest, "..") {
		return ""
	}
	return rest
}

func (h *Handler) canSignIn(r *route.Request) bool { return r.Viewer.Name == "" && r.Viewer.Users }

// providers returns the OIDC issuers with their sign-in URLs.
func (h *Handler) providers(r *route.Request, returnPath string) []access.Provider {
	list := h.opt.Sessions.Providers(r.Request)
	for i := range list {
		if u, err := url.Parse(list[i].URL); err == nil && h.next(r, returnPath) != "" {
			q := u.Query()
			q.Set("next", returnPath)
			u.RawQuery = q.Encode()
			list[i].URL = u.String()
		}
	}
	return list
}

func (h *Handler) loginPage(r *route.Request) (*route.Page, error) {
	v := &Login{Next: r.Query("next")}
	v.Providers = h.providers(r, v.Next)
	return &route.Page{Title: "Sign in", Template: "login.html", View: v}, nil
}

func (h *Handler) login(r *route.Request) (*route.Page, error) {
	v := &Login{Next: r.PostForm.Get("next")}
	name := strings.TrimSpace(r.PostForm.Get("name")) // The keyboard of a phone appends a space.
	v.Providers = h.providers(r, v.Next)
	if err := h.opt.Sessions.Login(r.Writer, r.Request, name, r.PostForm.Get("password")); err != nil {
		if r.WantsJSON() {
			return nil, route.NewProblem(http.StatusUnauthorized, err.Error())
		}
		v.Error = err.Error()
		mistake := &route.Mistake{Form: "login", Field: "password", Message: v.Error, Input: url.Values{"name": {name}}}
		return &route.Page{Title: "Sign in", Template: "login.html", View: v, Path: "login", Mistake: mistake, Status: http.StatusUnauthorized}, nil
	}
	return &route.Page{Redirect: h.next(r, v.Next), View: &Session{SignedIn: true}}, nil
}

func (h *Handler) logout(r *route.Request) (*route.Page, error) {
	if err := h.opt.Sessions.Logout(r.Writer, r.Request); err != nil {
		return nil, err
	}
	return &route.Page{Redirect: "login", View: &Session{}}, nil
}

// denyInPerson denies an action that needs a password or a sign-in. If the viewer has neither, the
// error links to the page, relative to /ui/, that offers the action.
func (h *Handler) denyInPerson(r *route.Request, record access.Record, reason, page string) error {
	r.AuditDenial(record, reason)
	return route.NewProblem(http.StatusForbidden, reason+h.pageHint(r, page))
}

// pageHint returns a space and a sentence that sends a token's holder to a page. It returns "" for
// a viewer with a password or a sign-in.
func (h *Handler) pageHint(r *route.Request, page string) string {
	link := h.opt.PublicURL(r.Request).JoinPath("ui", page).String()
	switch {
	case r.Viewer.IsInPerson():
		return ""
	case isLocalName(r.Viewer.Name):
		return " Log in with your password, or use the page " + link
	}
	return " In a browser, use the page " + link
}
