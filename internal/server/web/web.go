package web

import (
	"bytes"
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"html/template"
	"io"
	"log/slog"
	"net/http"
	"path"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

// Images is the part of images.Store that the pages use.
type Images interface {
	catalogStore
	signatures.Images
	TagList(ctx context.Context, repository string) ([]images.TagEntry, error)
	Immutable(repository, tag string) bool
	LastPull(ctx context.Context, repository string, d digest.Digest) (time.Time, error)
	History(ctx context.Context, repository, tag string) ([]images.TagVersion, error)
	Sharing(ctx context.Context, repository string, d digest.Digest, limit int, maySee func(repository string) bool) (images.Sharing, error)
	RemoveImage(ctx context.Context, request images.RemoveImage) (images.RemovedImage, error)
	DeleteTag(ctx context.Context, repository, tag, user string, only ...digest.Digest) error
	Undelete(ctx context.Context, request images.Undelete) (images.Undeleted, error)
	WithScratch(f func(scratch *images.Store) error) error
	SharedSecret(ctx context.Context) ([]byte, error)
}

// Usage is the part of usage.Reporter that the pages use.
type Usage interface {
	Deleted(ctx context.Context, limit int) ([]usage.DeletedImage, error)
	Shares(ctx context.Context) (*usage.Shares, error)
	Quotas(ctx context.Context, within string) ([]usage.QuotaUsage, error)
	QuotasOf(ctx context.Context, repository string) ([]usage.QuotaUsage, error)
}

// Collector is the part of gc.Collector that the pages use.
type Collector interface {
	FreeQuota(ctx context.Context, repositories []string) (gc.Result, error)
	// LastReviewDue returns the time at which the last of the pending garbage collection reviews is
	// due.
	LastReviewDue(ctx context.Context) (time.Time, error)
	// FreeBy returns the time by which garbage collection will have freed the space of all deleted
	// objects, given the result of LastReviewDue.
	FreeBy(due time.Time) time.Time
	// ApplyRetention is called as a dry run, to preview the retention rules.
	ApplyRetention(ctx context.Context, dry bool, found func(gc.Expired)) error
}

// Options configure a Handler. Images, Collector, Usage, Scans, Search, Sessions, and Running are
// required.
type Options struct {
	Images    Images
	Collector Collector
	Usage     Usage
	Scans     *scans.Store
	Search    *search.Index // closed by Handler.Close
	Sessions  Sessions
	Running   RunningOptions
	// PublicPath returns the path before /ui/ in the browser's URL, such as "/registry", without a
	// trailing slash. If it is nil, there is no such path.
	PublicPath func(*http.Request) string
	// Host is the registry's host name in the shell commands that the pages show, such as
	// "registry.example.com". The default is the Host header of the request.
	Host    string
	Version string
	// Cluster returns the state of the storage. If it is nil, no page shows that state.
	Cluster func(ctx context.Context) Cluster
	// Status checks the registry for problems, and RecentStatus returns a recent result without
	// delay. If they are nil, the "Status" page is not served.
	Status, RecentStatus func(ctx context.Context) problem.Status
	// Bucket returns the status of the backup to the S3 bucket. The function is nil if no bucket is
	// configured.
	Bucket func() bucket.Status
	// Cache returns the usage of the pull-through cache. The function is nil if no such cache is
	// configured.
	Cache func() mirrorcache.Stats
	// Waiting lists a repository's new upstream images that the pull-through cache does not serve
	// yet, because the configured delay has not passed. If repository is "", it covers all
	// repositories. Waiting is nil if no delay is configured.
	Waiting func(ctx context.Context, repository string) ([]delay.Image, error)
	// Mirror blocks and releases the images of the pull-through cache. Its Store is required, and
	// the Handler sets By and Audit for each request.
	Mirror mirroradmin.Operator
	// Commands does the work of the daily commands. Its Store is required, and the Handler sets
	// Visible, By, and Audit for each request.
	Commands imageadmin.Operator
	// SetDismissed dismisses a problem or undoes that. It is required.
	SetDismissed func(ctx context.Context, id string, dismissed bool) (changed bool, err error)
	// Trust returns the keys and CAs that currently verify signatures. By default, there are none.
	Trust func() *signature.TrustStore
	// PullRules checks images against the pull rules. It may be nil if the registry has no pull
	// rules.
	PullRules *pullrules.Checker
	// Exceptions stores the approved exceptions to pull rules. It is required with PullRules.
	Exceptions *images.Store
	// ReadRunning returns the images that run in each environment. By default, there are none.
	ReadRunning func(context.Context) (*running.List, error)
	// Tokens provides the tokens and the audit log for the page that manages tokens. It is nil if
	// the registry has no authentication.
	Tokens Tokens
	// Users returns the names of the local users. By default, there are none.
	Users func() ([]string, error)
	// Plan previews a policy. If it is nil, POST /ui/plan is not served.
	Plan func(context.Context, plan.Request) (*plan.Plan, error)
	// SharedStorage is true if other machines may serve the same registry. Each machine has its own
	// audit log, so the pages then point out that the log they show is incomplete.
	SharedStorage bool
	// Done is called to write the audit log, both after a change and after a request for a change
	// has been denied. It may be nil.
	Done func(r *http.Request, done Change)
	// FoundCritical is called when a scan has found critical vulnerabilities that the image's
	// previous scan did not have. It may be nil.
	FoundCritical func(r *http.Request, user, repository string, d digest.Digest, findings []scan.Finding)
	// Logger receives error messages. If it is nil, they are discarded.
	Logger *slog.Logger
	// Now is the wall clock; default time.Now.
	Now func() time.Time
}

// Change describes an action of a user for the audit log, such as a deletion, a restore, or the
// upload of a scan result.
type Change struct {
	Action     string // such as "delete", "undelete", "purge", or "scan"
	User       string
	Repository string
	Tag        string        // "" for none
	Digest     digest.Digest // "" for a whole repository, or for a tag regardless of its digest
	Denied     string        // the reason for the denial, or ""
	Failure    string        // why a scan has no result, or ""
	Problem    string        // the ID of the problem that is dismissed, or ""
	// Environment names the environment whose list of running images the action changes, or is "".
	Environment string
	// Exception is the exception to a pull rule that the action approves or withdraws, or nil.
	Exception *exceptions.Exception
}

// pageTimeout is the timeout for handling one request for a page.
const pageTimeout = 20 * time.Second

// downloadTimeout bounds the download of a file.
const downloadTimeout = 10 * time.Minute

// Handler serves the pages below /ui/. It is safe for concurrent use.
type Handler struct {
	opt       Options
	router    *router
	inspector *inspector
	reports   *reportCache
	readers   readers
	// freeing is held while deleted images are permanently removed to make room in a quota.
	freeing ctxlock.Mutex
	// seenScans is set once the registry is known to have stored a vulnerability scan. The menu
	// uses it to decide whether to link to the vulnerabilities, without reading the storage.
	seenScans atomic.Bool
	// seenEnvironments is like seenScans, for the link to the environments.
	seenEnvironments atomic.Bool
}

// New returns a Handler. The caller must call Close.
func New(opt Options) *Handler {
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Done == nil {
		opt.Done = func(*http.Request, Change) {}
	}
	if opt.Trust == nil {
		opt.Trust = func() *signature.TrustStore { return nil }
	}
	if opt.ReadRunning == nil {
		opt.ReadRunning = func(context.Context) (*running.List, error) { return nil, nil }
	}
	if opt.Users == nil {
		opt.Users = func() ([]string, error) { return nil, nil }
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	if opt.PublicPath == nil {
		opt.PublicPath = func(*http.Request) string { return "" }
	}
	h := &Handler{opt: opt, readers: newReaders(), freeing: ctxlock.New()}
	h.router = newRouter(routerOptions{
		Viewer: opt.Sessions.Viewer, Base: h.Base, Render: h.render, BodyRules: bodyRules, Audit: opt.Done, Logger: opt.Logger,
	})
	h.inspector = newInspector(inspectorOptions{Images: opt.Images, Scans: opt.Scans, Trust: opt.Trust, Now: opt.Now, Logger: opt.Logger})
	h.reports = newReportCache(reportOptions{
		Images: opt.Images, Usage: opt.Usage, Collector: opt.Collector, Forecast: opt.PullRules.Forecast, Now: opt.Now,
	})
	commands := &commandRoutes{Operator: h.operator, Reports: h.reports, Freeing: &h.freeing, SetDismissed: opt.SetDismissed, Plan: opt.Plan}
	commands.register(h.router)
	scanner := &scannerRoutes{Scans: opt.Scans, Search: opt.Search, Stored: func() { h.seenScans.Store(true) }, FoundCritical: opt.FoundCritical}
	scanner.register(h.router)

	h.router.page("GET /ui/{$}", h.repositories)
	h.router.page("GET /ui/repository/{name...}", limited(h.readers.imagePages, h.repository))
	h.router.page("GET /ui/image/{reference...}", limited(h.readers.imagePages, h.image))
	h.router.page("GET /ui/packages/{reference...}", limited(h.readers.sbomPages, h.packages))
	h.router.page("GET /ui/compare", limited(h.readers.sbomPages, h.compare))
	h.router.page("GET /ui/file/{reference...}", h.file)
	h.router.page("GET /ui/search", limited(h.readers.searches, h.search))
	h.router.page("GET /ui/vulnerabilities", limited(h.readers.searches, h.vulnerabilities))
	h.router.page("GET /ui/findings/{reference...}", limited(h.readers.sbomPages, h.findings))
	h.addRunningRoutes()
	h.addUntaggedRoutes()
	h.router.page("GET /ui/deleted", h.deletedImages)
	h.router.page("GET /ui/refusals", h.refusals)
	h.addExceptionRoutes()
	h.router.page("GET /ui/waiting", h.waiting)
	h.addMirrorRoutes()
	h.router.page("GET /ui/space", h.spacePage)
	h.router.page("GET /ui/free", h.confirmFree)
	h.router.action("/ui/free", parameters{"repository": listField}, h.free)
	h.router.page("GET /ui/cluster", h.cluster)
	h.router.page("GET /ui/status", h.status)
	h.router.page("GET /ui/delete", h.confirmDelete)
	h.router.action("/ui/delete", parameters{"repository": textField.required(), "tag": listField, "untag": listField, "digest": listField}, h.deleteImages)
	h.router.page("GET /ui/undelete", h.confirmMove)
	h.router.action("/ui/undelete", parameters{"repository": textField.required(), "tag": listField, "digest": listField, "version": textField, "now": textField}, h.undelete)
	h.router.page("GET /ui/access", h.access)
	h.router.action("/ui/tokens/create", tokenParameters, h.createToken)
	h.router.action("/ui/tokens/revoke", parameters{"id": textField.required()}, h.revokeToken)
	h.router.page("GET /ui/login", h.loginPage)
	h.router.action("/ui/login", parameters{"name": textField.orBlank().required(), "password": textField.orBlank().required(), "next": pageField}, h.login)
	h.router.action("/ui/logout", parameters{}, h.logout)
	h.router.static("GET /ui/assets/{file}", h.asset)
	h.router.static("GET /ui/openapi.yaml", serveOpenAPI)
	return h
}

// Close stops the background refreshes.
func (h *Handler) Close() {
	h.reports.close()
	h.opt.Search.Close()
}

// Changed invalidates the cached summary of a repository, which the list of repositories shows.
// Call it after a push, pull, or deletion.
func (h *Handler) Changed(repository string) { h.reports.catalog.changed(repository) }

// ServeHTTP serves the paths below /ui/. The caller strips any path prefix.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")
	h.router.ServeHTTP(w, r)
}

// request is one request for a page.
type request struct {
	*http.Request
	w      http.ResponseWriter
	viewer *Viewer
	used   sync.Map // the names of the query parameters that had an effect
	// untimed is the request's context without pageTimeout, for work that has its own timeout.
	untimed context.Context
	router  *router
}

// explain converts an error into a message for the viewer, and logs unexpected errors.
func (r *request) explain(err error) *Problem { return r.router.explain(r.Request, err) }

// audit records a change, or its denial, in the audit log.
func (r *request) audit(change Change) { r.router.opt.Audit(r.Request, change) }

// maxWait returns how long a page waits for a value that is slow to compute. A browser waits only
// for the given duration, because it can reload the page. A JSON client waits as long as possible,
// because a script would mistake a result that is not ready for one that is empty.
func maxWait(r *request, browser time.Duration) time.Duration {
	if r.wantsJSON() {
		return pageTimeout
	}
	return browser
}

// wantsFullResult reports whether the request should wait for slow work, such as the status checks
// or an update of the search index. JSON clients always wait.
//
// A browser first gets a quick page that may be incomplete. An incomplete page reloads itself once
// with "?wait=1", and that request waits. Reloading without waiting might never complete the page,
// because each request starts the slow work again.
func (r *request) wantsFullResult() bool { return r.choice("wait", "", "1") != "" || r.wantsJSON() }

// page is a view model with the template that shows it.
type page struct {
	Title   string
	Section string // the highlighted menu entry
	// template is the name of the HTML template that renders the page. If it is empty, the browser
	// is instead redirected to the path in the field redirect.
	template string
	// Unfinished is true if the page lacks a part that is still being computed.
	Unfinished bool
	view       any          // the page's view model; for a redirect, the action's result for JSON clients
	status     int          // default: 200
	file       *images.Blob // if not nil, the response is a download of this file
	redirect   string       // the path to redirect to, relative to /ui/
}

// withResult sets the document that a JSON client gets for an action that redirects.
func (p *page) withResult(view any) *page {
	p.view = view
	return p
}

// Problem is an error whose message is shown to the viewer.
type Problem struct {
	Status  int    `json:"-"`
	Message string `json:"error"`
}

// newProblem returns a Problem with an HTTP status.
func newProblem(status int, message string) *Problem {
	return &Problem{Status: status, Message: message}
}

func (p *Problem) Error() string { return p.Message }

// notFound returns a Problem with the status 404.
func notFound(message string) error { return newProblem(http.StatusNotFound, message) }

// routerOptions configure a Router. All fields are required.
type routerOptions struct {
	Viewer    func(*http.Request) *Viewer
	Base      func(*http.Request) string             // returns the path of /ui/ in the browser's URL
	Render    func(io.Writer, *request, *page) error // writes a page as HTML
	BodyRules map[string]bodyRule                    // by ServeMux pattern; other routes accept only small bodies
	Audit     func(*http.Request, Change)
	Logger    *slog.Logger
}

// router authenticates the requests below /ui/, calls their handlers, and sends the results.
type router struct {
	// routes holds the accepted body parameters of each route, by ServeMux pattern.
	routes map[string]parameters

	opt     routerOptions
	mux     *http.ServeMux
	guarded http.Handler
}

// newRouter returns a Router without routes.
func newRouter(opt routerOptions) *router {
	rt := &router{routes: make(map[string]parameters), opt: opt, mux: http.NewServeMux()}
	rt.mux.Handle("/ui/", rt.failure(http.StatusNotFound, "There is no such page."))
	// Protect changes, sign-in, and sign-out from cross-site request forgery.
	protection := http.NewCrossOriginProtection()
	protection.SetDenyHandler(rt.failure(http.StatusForbidden, "The request came from another site, and was refused."))
	rt.guarded = protection.Handler(rt.mux)
	return rt
}

func (rt *router) ServeHTTP(w http.ResponseWriter, r *http.Request) { rt.guarded.ServeHTTP(w, r) }

// static registers a handler for public files.
func (rt *router) static(pattern string, serve http.HandlerFunc) { rt.mux.Handle(pattern, serve) }

// upload registers a handler that reads the body itself, so that it can check the login first.
func (rt *router) upload(pattern string, accepted parameters, serve func(*request) (*page, error)) {
	rt.page(pattern, serve)
	rt.routes[pattern] = accepted
}

// page registers a handler that returns a page or an error.
func (rt *router) page(pattern string, serve func(*request) (*page, error)) {
	rt.routes[pattern] = nil
	rt.mux.Handle(pattern, rt.handler(serve))
}

// failure returns a handler that responds with an error.
func (rt *router) failure(status int, message string) http.Handler {
	return rt.handler(func(*request) (*page, error) { return nil, newProblem(status, message) })
}

// handler authenticates a request, and sends the page or the error that serve returns.
func (rt *router) handler(serve func(*request) (*page, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
		defer cancel()
		r.Body = http.MaxBytesReader(w, r.Body, rt.opt.BodyRules[r.Pattern].maxBytes())
		q := &request{Request: r.WithContext(ctx), w: w, viewer: rt.opt.Viewer(r), untimed: r.Context(), router: rt}
		var p *page
		var err error
		if q.viewer.Refused != "" && q.wantsJSON() { // A script must not silently get the anonymous view.
			err = newProblem(http.StatusUnauthorized, q.viewer.Refused)
		} else {
			p, err = serve(q)
		}
		if err != nil {
			failed := rt.explain(r, err)
			p = &page{Title: http.StatusText(failed.Status), template: "error.html", view: failed, status: failed.Status}
		} else if q.wantsJSON() {
			q.warnOfIgnoredQuery()
		}
		if p.file != nil {
			rt.download(w, r, p.file)
			return
		}
		if p.template == "" && !q.sentJSON() {
			if !q.wantsJSON() {
				http.Redirect(w, r, rt.opt.Base(r)+p.redirect, http.StatusSeeOther)
				return
			}
			// If a client posts a form and asks for JSON, send the JSON body with the status 303
			// instead of 200, because existing scripts treat 303 as success.
			w.Header().Set("Location", rt.opt.Base(r)+p.redirect)
			p.status = http.StatusSeeOther
		}
		rt.send(q, p)
	})
}

// download sends a file. Content-Length lets the browser detect a truncated download.
func (rt *router) download(w http.ResponseWriter, r *http.Request, file *images.Blob) {
	ctx, cancel := context.WithTimeout(r.Context(), downloadTimeout)
	defer cancel()
	control := http.NewResponseController(w)
	// Ignore the error: the response writers in tests do not support deadlines.
	_ = control.SetWriteDeadline(time.Now().Add(downloadTimeout))
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
	w.Header().Set("Content-Type", "application/octet-stream")
	// The header needs no file name, because the page's download link supplies one.
	w.Header().Set("Content-Disposition", "attachment")
	w.Header().Set("Content-Length", strconv.FormatInt(file.Size, 10))
	content := file.Reader(ctx, 0, -1)
	if _, err := io.Copy(w, content); err != nil {
		rt.opt.Logger.Warn("download interrupted", "path", r.URL.Path, "error", err)
	}
	_ = content.Close()
}

// explain converts an error into a message for the viewer, and logs unexpected errors.
func (rt *router) explain(r *http.Request, err error) *Problem {
	var known *Problem
	var policy *images.PolicyError
	var used *images.InUseError
	switch {
	case errors.As(err, &known):
		return known
	case errors.Is(err, images.ErrNameUnknown), errors.Is(err, images.ErrTagUnknown), errors.Is(err, images.ErrManifestUnknown),
		errors.Is(err, images.ErrNameInvalid), errors.Is(err, images.ErrTagInvalid), errors.Is(err, images.ErrDigestInvalid):
		return newProblem(http.StatusNotFound, "This name does not exist, or you do not have permission to see it.")
	case errors.As(err, &policy), errors.As(err, &used):
		return newProblem(http.StatusConflict, err.Error())
	case errors.Is(err, images.ErrTooLate), errors.Is(err, images.ErrNotDeleted), errors.Is(err, images.ErrPrecondition):
		return newProblem(http.StatusConflict, err.Error())
	case r.Context().Err() != nil:
		return newProblem(http.StatusServiceUnavailable, "The request was canceled.")
	}
	rt.opt.Logger.Error("cannot render a page", "path", r.URL.Path, "error", err)
	return newProblem(http.StatusServiceUnavailable, "The storage is unavailable or failed. Try again in a moment; the registry's log has the reason.")
}

// send writes a page as HTML or JSON.
func (rt *router) send(r *request, p *page) {
	status := cmp.Or(p.status, http.StatusOK)
	header := r.w.Header()
	header.Set("Vary", "Accept, Cookie")
	var body bytes.Buffer
	if r.wantsJSON() {
		header.Set("Content-Type", "application/json")
		e := json.NewEncoder(&body)
		e.SetIndent("", "  ")
		if err := e.Encode(p.view); err != nil {
			rt.opt.Logger.Error("a page could not be encoded", "path", r.URL.Path, "error", err)
			status = http.StatusInternalServerError
		}
	} else {
		header.Set("Content-Type", "text/html; charset=utf-8")
		if err := rt.opt.Render(&body, r, p); err != nil {
			rt.opt.Logger.Error("a page could not be rendered", "path", r.URL.Path, "error", err)
			status = http.StatusInternalServerError
			body.Reset()
			body.WriteString("This page could not be rendered. The registry's log has the reason.")
		}
	}
	r.w.WriteHeader(status)
	_, _ = bidiControls.WriteString(r.w, body.String())
}

// frame is the data that is passed to a template. It holds the page itself, and the values for the
// header and the footer that all pages share.
type frame struct {
	*page
	View      any
	Base      string // the path of /ui/ in the browser's URL, such as "/registry/ui/"
	Host      string
	Version   string
	Viewer    *Viewer
	Path      string          // this page's path, to return to after signing in
	SignIn    bool            // offer to sign in, because the viewer is anonymous and the registry has authentication
	Condition string          // the storage's condition, such as "degraded"; empty if Status is set
	Status    *problem.Status // the registry's current problems; nil unless the viewer is an administrator
	Note      note            // the flash message that confirms the viewer's last action
	Menu      []menuEntry
	Mirror    mirror.Cache // nil if the registry is not a mirror
	Assets    string       // the hash that versions the URLs of static files, such as the style sheet
}

// With returns a copy of the frame for a template that shows another view.
func (f *frame) With(view any) *frame {
	inner := *f
	inner.View = view
	return &inner
}

func (h *Handler) render(w io.Writer, r *request, p *page) error {
	return templates().ExecuteTemplate(w, p.template, h.frame(r, p))
}

func (h *Handler) frame(r *request, p *page) *frame {
	f := &frame{
		page: p, View: p.view, Base: h.Base(r.Request), Host: h.host(r.Request), Version: h.opt.Version,
		Viewer: r.viewer, Path: h.opt.PublicPath(r.Request) + r.URL.RequestURI(), SignIn: h.canSignIn(r), Assets: assetsVersion(),
		Menu: h.menu(r.viewer, p.Section), Mirror: h.opt.Mirror.Cache,
	}
	f.Note = h.note(r.Context(), r.URL.Query())
	switch {
	case r.viewer.Admin && h.opt.RecentStatus != nil:
		f.Status = new(h.opt.RecentStatus(r.Context()))
	case h.opt.Cluster != nil:
		f.Condition = h.opt.Cluster(r.Context()).Status
	}
	return f
}

// Base returns the path of /ui/ in the browser's URL.
func (h *Handler) Base(r *http.Request) string { return h.opt.PublicPath(r) + "/ui/" }

// plainHost matches a host name or IP address with an optional port.
var plainHost = regexp.MustCompile(`^([A-Za-z0-9_][A-Za-z0-9._-]*|\[[0-9A-Fa-f:.]+\])(:[0-9]+)?$`)

// host returns the registry's host name for the shell commands that the pages show. Users paste
// these commands into a shell, so if the Host header is not a plain host name with an optional
// port, host returns a placeholder instead.
func (h *Handler) host(r *http.Request) string {
	switch {
	case h.opt.Host != "":
		return h.opt.Host
	case plainHost.MatchString(r.Host):
		return r.Host
	}
	return "HOST"
}

//go:embed templates assets openapi.yaml
var files embed.FS

// templates returns the HTML templates. They are parsed on first use, because most commands of the
// program serve no pages.
var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(functions).ParseFS(files, "templates/*.html"))
})

// assetsVersion is a hash in the URLs of the assets, so that browsers can cache them forever.
var assetsVersion = sync.OnceValue(func() string {
	all := digest.SHA256.Digester()
	entries, err := files.ReadDir("assets")
	if err != nil {
		panic(err) // the files are part of the program
	}
	for _, e := range entries {
		content, err := files.ReadFile(path.Join("assets", e.Name()))
		if err != nil {
			panic(err)
		}
		_, _ = all.Hash().Write(content)
	}
	return all.Digest().Encoded()[:12]
})

// serveOpenAPI sends the description of the JSON API. It is public, like the assets.
func serveOpenAPI(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/yaml")
	http.ServeFileFS(w, r, files, "openapi.yaml")
}

func (h *Handler) asset(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("v") == assetsVersion() {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	http.ServeFileFS(w, r, files, path.Join("assets", r.PathValue("file")))
}
