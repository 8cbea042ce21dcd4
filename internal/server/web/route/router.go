package route

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Timeout is the timeout for handling one request for a page.
const Timeout = 20 * time.Second

// maxLoginAge is how long a body may take before the login is checked again. Otherwise, a user
// could hold a request open, and finish it after being removed.
const maxLoginAge = time.Second

// downloadTimeout bounds the download of a file.
const downloadTimeout = 10 * time.Minute

// ReportPath is the path to which clients report running images.
const ReportPath = "/ui/running/report"

// Options configure a Router. All fields are required.
type Options struct {
	Viewer    func(*http.Request) *access.Viewer
	Base      func(*http.Request) string             // returns the path of /ui/ in the browser's URL
	Render    func(io.Writer, *Request, *Page) error // writes a page as HTML
	BodyRules map[string]BodyRule                    // by ServeMux pattern; other routes accept only small bodies
	Audit     func(*http.Request, access.Record)
	Logger    *slog.Logger
	// WhyUnavailable returns why changes must be retried later, or "".
	WhyUnavailable func() string
}

// Router authenticates the requests below /ui/, calls their handlers, and sends the results.
type Router struct {
	// Routes holds the accepted body parameters of each route, by ServeMux pattern.
	Routes map[string]Parameters

	opt     Options
	mux     *http.ServeMux
	pages   *http.ServeMux // finds the handlers of GET requests for renderAgain
	guarded http.Handler
	recent  submissions
}

// New returns a Router without routes.
func New(opt Options) *Router {
	rt := &Router{Routes: make(map[string]Parameters), opt: opt, mux: http.NewServeMux(), pages: http.NewServeMux()}
	rt.recent.known = make(map[string]*submission)
	rt.recent.counts = make(map[string]int)
	rt.mux.Handle("/ui/", rt.failure(ErrUnknownRoute))
	// Protect changes, sign-in, and sign-out from cross-site request forgery.
	protection := http.NewCrossOriginProtection()
	protection.SetDenyHandler(rt.failure(NewProblem(http.StatusForbidden, "The request came from another site, and was refused.")))
	rt.guarded = protection.Handler(rt.mux)
	return rt
}

func (rt *Router) ServeHTTP(w http.ResponseWriter, r *http.Request) { rt.guarded.ServeHTTP(w, r) }

// Static registers a handler for public files.
func (rt *Router) Static(pattern string, serve http.HandlerFunc) { rt.mux.Handle(pattern, serve) }

// Page registers a handler that returns a page or an error.
func (rt *Router) Page(pattern string, serve func(*Request) (*Page, error)) {
	rt.Routes[pattern] = nil
	serve = withinList(serve)
	rt.mux.Handle(pattern, rt.handler(serve))
	if strings.HasPrefix(pattern, http.MethodGet) {
		rt.pages.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { w.(*pageMatch).serve = serve })
	}
}

// Upload registers a handler that reads the body itself, so that it can check the login first.
func (rt *Router) Upload(pattern string, accepted Parameters, serve func(*Request) (*Page, error)) {
	rt.Page(pattern, serve)
	rt.Routes[pattern] = accepted
}

// Action registers a handler for POST requests. The handler finds its parameters in PostForm,
// whether the client sent a form or a JSON object.
func (rt *Router) Action(path string, accepted Parameters, serve func(*Request) (*Page, error)) {
	rt.Upload(http.MethodPost+" "+path, accepted, func(r *Request) (*Page, error) {
		begun := time.Now()
		if err := r.ParseBody(accepted); err != nil {
			return nil, err
		}
		if time.Since(begun) > maxLoginAge {
			r.Viewer = rt.opt.Viewer(r.Request)
			if err := r.checkViewer(); err != nil {
				return nil, err
			}
		}
		return rt.recent.once(r, func(r *Request) (*Page, error) {
			if err := rt.checkSeen(r); err != nil {
				return nil, err
			}
			return serve(r)
		})
	})
}

// failure returns a handler that responds with an error.
func (rt *Router) failure(err error) http.Handler {
	return rt.handler(func(*Request) (*Page, error) { return nil, err })
}

// handler authenticates a request, and sends the page or the error that serve returns.
func (rt *Router) handler(serve func(*Request) (*Page, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), Timeout)
		defer cancel()
		r.Body = http.MaxBytesReader(w, r.Body, rt.opt.BodyRules[r.Pattern].MaxBytes())
		q := &Request{Request: r.WithContext(ctx), Writer: w, Viewer: rt.opt.Viewer(r), Untimed: r.Context(), router: rt}
		// A page can say that it is incomplete, but a script would take absence for deletion.
		gaps := store.Gaps{OnlyIndexes: true}
		if r.Method == http.MethodGet && !q.WantsJSON() {
			q.Request = r.WithContext(gaps.Tolerate(ctx))
		}
		var p *Page
		err := q.checkViewer()
		if err == nil {
			p, err = serve(q)
		}
		defer p.release()
		// A refusal or a listing may be wrong if it needed teams that could not be read.
		isSuccessfulChange := err == nil && r.Method == http.MethodPost
		if !isSuccessfulChange {
			err = cmp.Or(q.Viewer.User.TeamsErr(), err)
		}
		if err != nil {
			failed := rt.markTemporary(r, rt.explain(r, q.forPeople(err)))
			if rt.showFormAgain(q, err, failed) {
				return
			}
			p = &Page{Title: http.StatusText(failed.Status), Template: "error.html", View: failed, Status: failed.Status}
		} else if q.WantsJSON() {
			q.warnOfIgnoredQuery()
		}
		if p.Stream != nil {
			p.Stream.ServeHTTP(w, r)
			return
		}
		if p.File != nil {
			rt.download(w, r, p.File)
			return
		}
		if p.Template == "" && !q.WantsJSON() {
			http.Redirect(w, r, rt.opt.Base(r)+p.Redirect, http.StatusSeeOther)
			return
		}
		p.HasGaps = len(gaps.Lists()) > 0
		rt.send(q, p)
	})
}

// checkViewer refuses a request that must not silently get the anonymous view. Signing in and out
// needs no session, so that an administrator can switch to a password.
func (r *Request) checkViewer() error {
	needsNoSession := strings.HasSuffix(r.Pattern, " /ui/login") || strings.HasSuffix(r.Pattern, " /ui/logout")
	switch {
	case r.Viewer.IsUnchecked && !needsNoSession:
		return NewProblem(http.StatusServiceUnavailable, "Your sign-in cannot be checked now, because the storage fails. Try again in a moment.")
	case r.Viewer.Refused != "" && r.WantsJSON():
		return NewProblem(http.StatusUnauthorized, r.Viewer.Refused).WithCode(cmp.Or(r.Viewer.RefusedCode, apicode.Unauthorized))
	}
	return nil
}

// markTemporary turns the refusal of a change into a 503 while changes must be retried later. The
// handlers decide what is refused, because a sign-in or a revocation must still work.
func (rt *Router) markTemporary(r *http.Request, p *Problem) *Problem {
	if r.Method != http.MethodPost || p.Status != http.StatusForbidden {
		return p
	}
	if why := rt.opt.WhyUnavailable(); why != "" {
		return NewProblem(http.StatusServiceUnavailable, "Try again later: "+why+".")
	}
	return p
}

// download sends a file. Content-Length lets the browser detect a truncated download.
func (rt *Router) download(w http.ResponseWriter, r *http.Request, file *images.Blob) {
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

// send writes a page as HTML or JSON.
func (rt *Router) send(r *Request, p *Page) {
	status := cmp.Or(p.Status, http.StatusOK)
	mediaType := htmlType
	var body bytes.Buffer
	if r.WantsJSON() {
		mediaType = JSONType
		e := json.NewEncoder(&body)
		e.SetIndent("", "  ")
		if err := e.Encode(p.View); err != nil {
			rt.opt.Logger.Error("a page could not be encoded", "path", r.URL.Path, "error", err)
			status = http.StatusInternalServerError
		}
	} else if err := rt.render(&body, r, p); err != nil {
		rt.opt.Logger.Error("a page could not be rendered", "path", r.URL.Path, "error", err)
		status = http.StatusInternalServerError
		body.Reset()
		body.WriteString("This page could not be rendered. The registry's log has the reason.")
	}
	r.write(status, mediaType, body.String())
}

func (rt *Router) render(w io.Writer, r *Request, p *Page) error {
	p.Nonce = cmp.Or(p.Nonce, rand.Text())
	return rt.opt.Render(w, r, p)
}

func (r *Request) write(status int, mediaType, body string) {
	r.Writer.Header().Set("Vary", "Accept, Cookie")
	r.Writer.Header().Set("Content-Type", mediaType)
	r.Writer.WriteHeader(status)
	_, _ = bidiControls.WriteString(r.Writer, body)
}

// bidiControls escapes the characters that reorder the text after them, with which a pushed name
// could pose as another. The escapes are visible in HTML, and mean the same character in JSON.
var bidiControls = strings.NewReplacer(
	"\u202a", `\u202a`, "\u202b", `\u202b`, "\u202c", `\u202c`, "\u202d", `\u202d`, "\u202e", `\u202e`,
	"\u2066", `\u2066`, "\u2067", `\u2067`, "\u2068", `\u2068`, "\u2069", `\u2069`,
)
