package signin

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Options configure a Handler. All fields except Session and Audit are required.
type Options struct {
	Issuers *oidc.Source
	Tokens  *tokens.Store
	// Host is the public address of the registry, including any path that precedes /v2/. It is the
	// base of the OIDC redirect URIs.
	Host *url.URL
	// Identify authenticates a request by its password, and is normally access.Authorizer.Identify.
	// If the client is at fault, the error is a *api.Refusal.
	Identify func(r *http.Request) (access.Identity, error)
	// Session starts a session on the web pages for a person who has just signed in with an issuer.
	// If it is nil, no session is started.
	Session func(w http.ResponseWriter, r *http.Request, person access.Identity) error
	// Audit gets the record of each sign-in and of each new token.
	Audit  func(r *http.Request, record access.Record)
	Logger *slog.Logger
}

// Path is the common prefix of the paths that a Handler serves, relative to the registry's address.
const Path = "/login"

// Handler serves the paths listed in the package comment.
type Handler struct {
	opt       Options
	mux       *http.ServeMux
	cookies   cookies
	finishing chan struct{} // limits the concurrent completions of sign-ins to maxFinishing
}

// maxFinishing limits how many sign-ins may be completed concurrently. Completing a sign-in sends a
// request to the issuer, and any client can trigger that request with a made-up authorization code.
const maxFinishing = 16

// New returns a Handler.
func New(opt Options) *Handler {
	if opt.Session == nil {
		opt.Session = func(http.ResponseWriter, *http.Request, access.Identity) error { return nil }
	}
	if opt.Audit == nil {
		opt.Audit = func(*http.Request, access.Record) {}
	}
	h := &Handler{opt: opt, mux: http.NewServeMux(), cookies: cookies{opt.Host.Scheme == "https"}, finishing: make(chan struct{}, maxFinishing)}
	h.mux.HandleFunc("GET "+Path, h.choose)
	h.mux.HandleFunc("GET "+Path+"/with/{issuer}", h.start)
	h.mux.HandleFunc("GET "+Path+"/callback/{issuer}", h.callback)
	h.mux.HandleFunc("POST "+Path+"/exchange", h.exchange)
	return h
}

// ServeHTTP serves the sign-in pages and the token exchange. The caller must strip the registry's
// path prefix from the request, so that the path begins with /login.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("Content-Security-Policy", contentPolicy)
	header.Set("Referrer-Policy", "no-referrer")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("X-Frame-Options", "DENY")
	h.mux.ServeHTTP(w, r)
}

func (h *Handler) address(path string) string { return h.opt.Host.JoinPath(Path, path).String() }

func (h *Handler) choose(w http.ResponseWriter, r *http.Request) {
	h.send(w, r, http.StatusOK, h.offer(requestedSignIn(r)))
}

// offer returns the page that starts a sign-in for the same purpose as flow.
func (h *Handler) offer(flow pending) (p page) {
	var query string
	if flow.Pages {
		query = "?" + url.Values{forPages: {""}, nextPage: {flow.Next}}.Encode()
		p.TokenAddress = h.address("")
	}
	for _, name := range h.opt.Issuers.SignIns() {
		p.Issuers = append(p.Issuers, link{name, h.address("with/"+name) + query})
	}
	return p
}

// requestedSignIn returns the purpose that a request names, without a Flow.
func requestedSignIn(r *http.Request) pending {
	flow := pending{Pages: r.URL.Query().Has(forPages)}
	if next := r.URL.Query().Get(nextPage); len(next) <= maxNext {
		flow.Next = next
	}
	return flow
}

// These are query parameters of the URL that starts a sign-in. forPages requests a session of the
// web pages instead of a token, and nextPage is the path of the page to show afterwards.
const (
	forPages = "pages"
	nextPage = "next"
)

// maxNext is the maximum length in bytes of the URL path that the browser returns to after a
// sign-in. The length is limited because the path is stored in a cookie.
const maxNext = 1000

// page returns the URL of the web page with the given path. If the path does not belong to a web
// page, it returns the URL of the start page.
func (h *Handler) page(path string) string {
	first := h.opt.Host.JoinPath("ui/")
	to, err := url.Parse(path)
	if err != nil || len(path) > maxNext || !strings.HasPrefix(to.Path, "/"+strings.TrimPrefix(first.Path, "/")) || strings.Contains(to.Path+"/", "/../") {
		return first.String()
	}
	to.Scheme = first.Scheme
	to.User = first.User
	to.Host = first.Host
	return to.String()
}

// PagesLink returns the path of a link that signs the user in to the web pages through the given
// issuer. The path does not include the registry's path prefix.
func PagesLink(issuer string) string { return Path + "/with/" + issuer + "?" + forPages }

// start redirects the browser to an issuer.
func (h *Handler) start(w http.ResponseWriter, r *http.Request) {
	// If the request comes from another site, show the list of issuers instead of starting a
	// sign-in. Otherwise that site could sign the user in unnoticed, because many issuers show no
	// prompt to a user who already has a session with them.
	if from := r.Header.Get("Sec-Fetch-Site"); from != "" && from != "none" && from != "same-origin" {
		h.choose(w, r)
		return
	}
	name := r.PathValue("issuer")
	flow := requestedSignIn(r)
	address, started, err := h.opt.Issuers.Start(r.Context(), name, h.address("callback/"+name))
	if err != nil {
		h.fail(w, r, flow, err)
		return
	}
	flow.Flow = started
	h.cookies.set(w, flow)
	http.Redirect(w, r, address, http.StatusFound)
}

// callback handles the redirect from the issuer back to the registry.
func (h *Handler) callback(w http.ResponseWriter, r *http.Request) {
	flow := h.cookies.take(w, r)
	query, name := r.URL.Query(), r.PathValue("issuer")
	if flow.Issuer != name {
		flow.Pages = true // The purpose is unknown, and nobody may get a token without asking for it.
		h.fail(w, r, flow, fmt.Errorf("%w: the browser did not start this sign-in, or started it more than ten minutes ago", access.ErrRefused))
		return
	}
	if code := query.Get("error"); code != "" {
		h.fail(w, r, flow, fmt.Errorf("%w: issuer %s: %.200q", access.ErrRefused, name, code+" "+query.Get("error_description")))
		return
	}
	select {
	case h.finishing <- struct{}{}:
		defer func() { <-h.finishing }()
	default:
		h.fail(w, r, flow, errors.New("too many sign-ins at once"))
		return
	}
	id, err := h.opt.Issuers.Finish(r.Context(), flow.Flow, h.address("callback/"+name), query.Get("code"), query.Get("state"))
	if err != nil {
		h.fail(w, r, flow, err)
		return
	}
	changes, err := h.opt.Tokens.SignedIn(r.Context(), id)
	record := access.Record{Action: access.ActionLogin, User: id.Name, Credential: id.Credential, GroupsAdded: changes.Added, GroupsRemoved: changes.Removed}
	h.opt.Audit(r, record.WithOutcome(err))
	if err != nil {
		h.fail(w, r, flow, storageError{err})
		return
	}
	id.Expires = time.Time{} // The session must not end when the issuer's short-lived ID token expires.
	if err := h.opt.Session(w, r, id); err != nil {
		h.fail(w, r, flow, storageError{err})
		return
	}
	if flow.Pages {
		http.Redirect(w, r, h.page(flow.Next), http.StatusSeeOther)
		return
	}
	made, secret, err := h.opt.Tokens.Create(r.Context(), tokens.Token{For: id.User, OwnerCredential: id.Credential, SignIn: true, By: id.Name})
	if err != nil {
		h.fail(w, r, flow, storageError{err})
		return
	}
	h.auditToken(r, made)
	displaced, err := h.limitTokens(r, id.Name)
	if err != nil {
		h.fail(w, r, flow, storageError{err})
		return
	}
	h.send(w, r, http.StatusOK, page{
		User: id.Name, Groups: id.Groups, GroupsProblem: id.GroupsProblem,
		Displaced: displaced, MaxTokens: tokens.MaxPersonal,
		Secret: secret, Days: int(tokens.SignInLifetime / (24 * time.Hour)),
	})
}

func (h *Handler) auditToken(r *http.Request, t tokens.Token) {
	record := t.Record(access.ActionTokenCreate)
	record.User = t.By
	h.opt.Audit(r, record)
}

// limitTokens revokes and audits a user's excess tokens, and returns their number.
func (h *Handler) limitTokens(r *http.Request, user string) (int, error) {
	revoked, err := h.opt.Tokens.LimitPersonal(r.Context(), user)
	for _, t := range revoked {
		record := t.Record(access.ActionTokenRevoke)
		record.User = user
		record.Reason = fmt.Sprintf("a sign-in keeps only the newest %d tokens", tokens.MaxPersonal)
		h.opt.Audit(r, record)
	}
	return len(revoked), err
}

// storageError is a failure after the issuer has confirmed a sign-in.
type storageError struct{ error }

func (e storageError) Unwrap() error { return e.error }

// fail shows an error, and offers to repeat the sign-in. The details go only to the log.
func (h *Handler) fail(w http.ResponseWriter, r *http.Request, flow pending, err error) {
	p, status := h.offer(flow), http.StatusForbidden
	switch {
	case errors.Is(err, oidc.ErrNoIssuer):
		status, p.Problem = http.StatusNotFound, "Unknown issuer."
	case errors.Is(err, access.ErrRefused), errors.Is(err, tokens.ErrInvalid), errors.Is(err, tokens.ErrTooManyGroups):
		h.opt.Logger.Warn("sign-in refused", "remote", r.RemoteAddr, "error", err)
		p.Problem = explainRefusal(err)
	case errors.As(err, new(storageError)):
		h.opt.Logger.Error("cannot store a sign-in", "error", err)
		status, p.Problem = http.StatusServiceUnavailable, route.StorageMessage(err)
	default:
		h.opt.Logger.Error("sign-in failed", "error", err)
		status, p.Problem = http.StatusServiceUnavailable, "The issuer is unavailable, or the registry is busy. Please try again later."
	}
	h.send(w, r, status, p)
}

// explainRefusal tells the person whose sign-in was refused what to correct.
func explainRefusal(err error) string {
	if mismatch, ok := errors.AsType[*oidc.MismatchError](err); ok {
		return fmt.Sprintf("%s Ask an administrator to compare the issuer's settings with %q in auth.oidc. The registry's log has the details.", mismatch.Cause, mismatch.Key)
	}
	switch {
	case errors.Is(err, tokens.ErrTooManyGroups):
		return "Your sign-in cannot be stored, because you have too many groups. Until one succeeds, your sessions and tokens have no groups. " +
			"Ask an administrator to let the issuer send only the groups that the registry needs."
	case errors.Is(err, tokens.ErrInvalid):
		return `Your sign-in cannot be stored, because your user name is too long. Ask an administrator to choose another claim as "user" in auth.oidc.`
	}
	return "The issuer did not confirm your sign-in, or it took too long. Please try again."
}
