package route

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// Request is one request for a page.
type Request struct {
	*http.Request
	Writer http.ResponseWriter
	Viewer *access.Viewer
	used   sync.Map // the names of the query parameters that had an effect
	// Untimed is the request's context without Timeout, for work that has its own timeout.
	Untimed context.Context
	// Origin is the form that sent the request, or zero. A handler sets it for a form that cannot
	// send OriginField.
	Origin Origin
	input  url.Values // the fields of a posted form, even if they are invalid
	// nonce and seen are the values of OnceField and SeenField.
	nonce, seen string
	router      *Router
}

// ExtendTimeout replaces Timeout for the rest of the request, including its response.
func (r *Request) ExtendTimeout(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(r.Untimed, timeout)
	context.AfterFunc(r.Untimed, cancel)
	r.Request = r.WithContext(ctx)
}

// WantsFullResult reports whether the request should wait for slow work, such as the status checks
// or an update of the search index. JSON clients always wait.
//
// A browser first gets a quick page that may be incomplete. An incomplete page reloads itself once
// with "?wait=1", and that request waits. Reloading without waiting might never complete the page,
// because each request starts the slow work again.
func (r *Request) WantsFullResult() bool { return r.Choice("wait", "", "1") != "" || r.WantsJSON() }

// Page is a view model with the template that shows it.
type Page struct {
	Title   string
	Section string // the highlighted menu entry
	// Template is the name of the HTML template that renders the page. If it is empty, the browser
	// is instead redirected to the path in the field redirect.
	Template string
	// Unfinished is true if the page lacks a part that is still being computed.
	Unfinished bool
	HasGaps    bool         // a list that the page needs is damaged
	View       any          // the page's view model; for a redirect, the action's result for JSON clients
	Status     int          // default: 200
	File       *images.Blob // if not nil, the response is a download of this file
	Stream     http.Handler // if not nil, it sends the response, without Timeout
	Release    func()       // if not nil, it is called when the page has been sent or discarded
	Redirect   string       // the path to redirect to, relative to /ui/
	// Path is where the page's forms are shown again, relative to /ui/. It is needed if the page is
	// the response to another page's form, or if its query is long and essential.
	Path    string
	Mistake *Mistake // why one of the page's forms has failed, or nil
	// Conflict explains a refused request whose form the page no longer has, or cannot mark.
	Conflict string
	// Nonce distinguishes this view of the page from all others. The router sets it.
	Nonce string
	// IsReloadable lets a reload show this response to a form again, because it has no secret.
	IsReloadable bool
	// IsQuestion marks the response to a form that has changed nothing, such as a request for
	// confirmation. The form may run again until a form of this page has succeeded.
	IsQuestion bool

	states map[string]string // if not nil, it receives the results of Shows, by the form's ID
}

// release must follow every call of a page's handler. p may be nil.
func (p *Page) release() {
	if p != nil && p.Release != nil {
		p.Release()
	}
}

// JSONOnly takes the place of a template name for a response that exists only as JSON.
const JSONOnly = "(JSON only)"

// WithResult sets the document that a JSON client gets for an action that redirects.
func (p *Page) WithResult(view any) *Page {
	p.View = view
	return p
}

// OnlyJSON wraps a handler so that it refuses requests for HTML. If the registry has
// authentication, the wrapper also refuses anonymous clients.
func OnlyJSON(serve func(*Request) (any, error)) func(*Request) (*Page, error) {
	return func(r *Request) (*Page, error) {
		switch {
		case !r.WantsJSON():
			return nil, NewProblem(http.StatusNotAcceptable, "This route is available only as JSON.")
		case r.Viewer.IsVisitor():
			return nil, ErrNoLogin
		}
		view, err := serve(r)
		return &Page{Template: JSONOnly, View: view}, err
	}
}
