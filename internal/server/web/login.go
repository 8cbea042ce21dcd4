package web

import (
	"net/http"
	"net/url"
	"strings"
)

// Login is the sign-in form.
type Login struct {
	Next      string     `json:"-"` // the page to return to, below /ui/
	Name      string     `json:"-"`
	Providers []Provider `json:"providers,omitempty"`
	Error     string     `json:"error,omitempty"`
}

// Session is the response to signing in or out.
type Session struct {
	SignedIn bool `json:"signed_in"`
}

// next returns the page to open after signing in, relative to /ui/, given the URL path s that the
// client has requested. To prevent an open redirect, it returns "" for any path that is not below
// /ui/. It also returns "" for the login and logout routes.
func (h *Handler) next(r *request, s string) string {
	rest, ok := strings.CutPrefix(s, h.Base(r.Request))
	if !ok || strings.HasPrefix(rest, "log") || strings.ContainsAny(rest, "\\\r\n") || strings.HasPrefix(rest, "/") || strings.Contains(rest, "..") {
		return ""
	}
	return rest
}

func (h *Handler) canSignIn(r *request) bool { return r.viewer.Name == "" && r.viewer.Users }

// providers returns the OIDC issuers with their sign-in URLs.
func (h *Handler) providers(r *request, returnPath string) []Provider {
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

func (h *Handler) loginPage(r *request) (*page, error) {
	v := &Login{Next: r.query("next")}
	v.Providers = h.providers(r, v.Next)
	return &page{Title: "Sign in", template: "login.html", view: v}, nil
}

func (h *Handler) login(r *request) (*page, error) {
	v := &Login{Next: r.PostForm.Get("next"), Name: r.PostForm.Get("name")}
	v.Providers = h.providers(r, v.Next)
	if err := h.opt.Sessions.Login(r.w, r.Request, v.Name, r.PostForm.Get("password")); err != nil {
		if r.sentJSON() {
			return nil, newProblem(http.StatusUnauthorized, err.Error())
		}
		v.Error = err.Error()
		return &page{Title: "Sign in", template: "login.html", view: v}, nil
	}
	return &page{redirect: h.next(r, v.Next), view: &Session{SignedIn: true}}, nil
}

func (h *Handler) logout(r *request) (*page, error) {
	if err := h.opt.Sessions.Logout(r.w, r.Request); err != nil {
		return nil, err
	}
	return &page{redirect: "login", view: &Session{}}, nil
}
