package route

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// If a browser's form fails, the router renders the form's page again, as if the same viewer had
// requested it. A form can therefore name any page without gaining access to it.

// OriginField is the hidden field in which a posted form sends its Origin, as "PAGE#FORM". Handlers
// never see it.
const OriginField = "_form"

// SearchForm is the ID of a form that sends its fields to its own page, in the query.
const SearchForm = "search"

// Origin says where a submitted form was shown.
type Origin struct {
	Page string // the path and the query, relative to /ui/
	Form string // the form's ID on that page
}

// Mistake describes why a form has failed.
type Mistake struct {
	Form    string // the form's ID
	Field   string // the name of the field at fault, or ""
	Message string
	Input   url.Values // the submitted values, or nil if they must not be shown
	Shown   bool       // set by the template that shows Message
}

type fieldError struct {
	error
	field string
}

func (e fieldError) Unwrap() error { return e.error }

// InField blames an error on a form's field, unless it is nil or is already blamed on a field. It
// changes neither the message nor the response to a JSON client.
func InField(name string, err error) error {
	if err == nil || errors.As(err, new(fieldError)) {
		return err
	}
	return fieldError{err, name}
}

// takeOrigin moves the router's own fields from a posted form to r, and remembers the other fields.
func (r *Request) takeOrigin(form url.Values) {
	r.Origin.Page, r.Origin.Form, _ = strings.Cut(form.Get(OriginField), "#")
	r.nonce = form.Get(OnceField)
	r.seen = form.Get(SeenField)
	form.Del(OriginField)
	form.Del(OnceField)
	form.Del(SeenField)
	r.input = form
}

// mistake describes the failure of a request, and returns the page with its form. The Mistake's
// Form is "" if the request did not come from a form.
func (r *Request) mistake(err error, failed *Problem) (m *Mistake, page string) {
	m = &Mistake{Form: r.Origin.Form, Message: failed.Message, Input: r.input}
	page = r.Origin.Page
	if blamed, ok := errors.AsType[fieldError](err); ok && failed.Status < http.StatusInternalServerError {
		m.Field = blamed.field
	}
	if r.Method == http.MethodGet {
		m.Input = r.URL.Query()
		if m.Form == "" && m.Field != "" {
			rest := r.URL.Query()
			rest.Del(m.Field)
			m.Form = SearchForm
			page = strings.TrimPrefix(r.URL.EscapedPath(), "/ui/") + "?" + rest.Encode()
		}
	}
	// The input of a refused request may come from somebody other than the viewer.
	if failed.Status == http.StatusUnauthorized || failed.Status == http.StatusForbidden {
		m.Input = nil
	}
	if errors.Is(err, ErrChanged) { // The input would hide the current state.
		m.Input = nil
	}
	return m, page
}

// showFormAgain responds with the page that has a failed request's form. After a conflict, it does
// so even without that form, to show the current state. It returns false if it has sent nothing.
func (rt *Router) showFormAgain(r *Request, err error, failed *Problem) bool {
	m, path := r.mistake(err, failed)
	if r.WantsJSON() || m.Form == "" {
		return false
	}
	body, err := rt.renderAgain(r, path, func(p *Page) { p.Mistake = m })
	isExplained := m.Shown
	if err == nil && !isExplained && failed.Status == http.StatusConflict {
		body, err = rt.renderAgain(r, path, func(p *Page) { p.Conflict = failed.Message })
		isExplained = true
	}
	if cmp.Or(err, r.Viewer.User.TeamsErr()) != nil || !isExplained {
		return false
	}
	r.write(failed.Status, htmlType, body)
	return true
}

// renderAgain returns the HTML that the viewer would now get for a path below /ui/. It passes the
// page to prepare first.
func (rt *Router) renderAgain(r *Request, path string, prepare func(*Page)) (string, error) {
	address, err := url.Parse("/ui/" + path)
	if err != nil {
		return "", ErrUnknownRoute
	}
	ctx, cancel := context.WithTimeout(r.Untimed, Timeout)
	defer cancel()
	gaps := store.Gaps{OnlyIndexes: true}
	get := r.Clone(gaps.Tolerate(ctx))
	get.Method = http.MethodGet
	get.URL = address
	get.Header.Set("Accept", "text/html")
	var found pageMatch
	rt.pages.ServeHTTP(&found, get)
	if found.serve == nil {
		return "", ErrUnknownRoute
	}
	again := &Request{Request: get, Writer: r.Writer, Viewer: r.Viewer, Untimed: r.Untimed, router: rt}
	p, err := found.serve(again)
	defer p.release()
	if err != nil {
		return "", err
	}
	if p.Template == "" || p.Template == JSONOnly {
		return "", ErrUnknownRoute
	}
	p.HasGaps = len(gaps.Lists()) > 0
	prepare(p)
	var body strings.Builder
	err = rt.render(&body, again, p)
	return body.String(), err
}

// pageMatch receives the handler that Router.pages selects. It poses as a ResponseWriter, because
// only ServeMux.ServeHTTP sets the path values of a request.
type pageMatch struct {
	serve func(*Request) (*Page, error)
}

func (*pageMatch) Header() http.Header         { return make(http.Header) }
func (*pageMatch) Write(b []byte) (int, error) { return len(b), nil }
func (*pageMatch) WriteHeader(int)             {}
