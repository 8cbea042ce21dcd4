package web

import (
	"cmp"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// maxFormQuery limits, in bytes, the query that each form of a page repeats.
const maxFormQuery = 500

// formPage returns the page, relative to /ui/, that shows a response's forms again after a mistake.
// It omits a flash message, which confirms an earlier action.
func formPage(r *route.Request, p *route.Page) string {
	if p.Path != "" || r.Method == http.MethodPost {
		return cmp.Or(p.Path, r.Origin.Page)
	}
	path := strings.TrimPrefix(r.URL.EscapedPath(), "/ui/")
	if query := r.URL.RawQuery; query != "" && len(query) <= maxFormQuery && !r.URL.Query().Has("seal") {
		return path + "?" + query
	}
	return path
}

// invalidField refuses a field's value. A page shows err as a sentence, whereas JSON has it
// unchanged, so that a command prints the same error locally and by URL.
func invalidField(r *route.Request, name string, err error) error {
	if r.WantsJSON() {
		return route.BadRequest("%v", err)
	}
	return route.InField(name, route.BadRequest("%s", sentence(err)))
}

// form writes the parts of an HTML form that change after a mistake. The templates in form.html
// write its frame, either as a dialog or as a part of the page.
type form struct {
	ID, Action, Origin string
	Title              string // of the dialog
	IsOpen             bool   // the dialog is open when the page loads
	Button, Class      string // the label and the CSS class of the submit button
	Cancel             string // the URL of the link "Cancel" outside a dialog, or ""

	page     *route.Page
	nonce    string         // "" if the form may be repeated
	seen     string         // the fingerprint of the state on which the form acts, or ""
	mistake  route.Mistake  // zero unless this form has failed
	reported *route.Mistake // the page's Mistake, until Error has shown it
	selected string         // the value of the current select element
}

// Form begins a form that is sent to a path below /ui/. The keys distinguish the forms of one page
// that have the same path.
func (f *frame) Form(path string, keys ...string) *form {
	id := path
	for _, key := range keys {
		id += "/" + url.QueryEscape(key)
	}
	begun := &form{ID: id, Action: f.Base + path, Origin: f.formPage + "#" + id, page: f.Page, nonce: f.Nonce}
	if m := f.Mistake; m != nil && m.Form == id {
		begun.mistake = *m
		begun.reported = m
		begun.IsOpen = true
	}
	return begun
}

// returnPath returns the path to open after signing in. The path of a posted form has no page.
func (h *Handler) returnPath(r *route.Request) string {
	if r.Method == http.MethodPost {
		return h.Base(r.Request) + r.Origin.Page
	}
	return h.opt.PublicPath(r.Request) + r.URL.RequestURI()
}

// Showing names the displayed values on which the form acts. If they have changed when the form is
// submitted, or if the page no longer has the form, the router shows the page again instead.
func (f *form) Showing(state ...any) *form {
	f.seen = f.page.Shows(f.ID, state...)
	return f
}

// Repeatable lets a duplicate of the form run again, because it changes no data.
func (f *form) Repeatable() *form {
	f.nonce = ""
	return f
}

// Guard returns the hidden fields that every posted form needs. The templates in form.html call it.
func (f *form) Guard() template.HTML {
	var fields template.HTML
	for _, field := range [][2]string{{route.OriginField, f.Origin}, {route.OnceField, f.nonce}, {route.SeenField, f.seen}} {
		if field[1] != "" {
			fields += template.HTML(attributes(`<input type="hidden" name="%s" value="%s">`, field[0], field[1]))
		}
	}
	return fields
}

// Titled sets the dialog's title to the concatenated parts.
func (f *form) Titled(parts ...string) *form {
	f.Title = strings.Join(parts, "")
	return f
}

// OpenIf opens the dialog with the page, for a link that leads to it.
func (f *form) OpenIf(isLinked bool) *form {
	f.IsOpen = f.IsOpen || isLinked
	return f
}

// Submit labels the submit button.
func (f *form) Submit(label string) *form {
	f.Button = label
	f.Class = "main"
	return f
}

// Secondary labels the submit button of a form that is not the page's main action.
func (f *form) Secondary(label string) *form {
	f.Button = label
	return f
}

// Danger labels the submit button of an action that takes something away.
func (f *form) Danger(label string) *form {
	f.Button = label
	f.Class = "danger"
	return f
}

// CancelTo adds the link "Cancel" to a form outside a dialog.
func (f *form) CancelTo(link string) *form {
	f.Cancel = link
	return f
}

// Opens returns the attributes of a button that opens the form's dialog without a script.
func (f *form) Opens() template.HTMLAttr {
	return attributes(`type="button" command="show-modal" commandfor="%s"`, f.ID)
}

// Input returns the attributes of a text field, with an optional initial value.
func (f *form) Input(name string, initial ...string) template.HTMLAttr {
	return attributes(`name="%s" value="%s"`, name, f.value(name, cmp.Or(initial...))) + f.fault(name)
}

// Blank returns the attributes of a field whose input is never shown again.
func (f *form) Blank(name string) template.HTMLAttr {
	return attributes(`name="%s"`, name) + f.fault(name)
}

// Secret returns the attributes of a password field.
func (f *form) Secret(name string) template.HTMLAttr { return `type="password" ` + f.Blank(name) }

// Select returns the attributes of a select element. Calls of Option follow it.
func (f *form) Select(name, initial string) template.HTMLAttr {
	f.selected = f.value(name, initial)
	return f.Blank(name)
}

// Option returns the attributes of an option in the latest Select.
func (f *form) Option(value string) template.HTMLAttr {
	if value == f.selected {
		return attributes(`value="%s" selected`, value)
	}
	return attributes(`value="%s"`, value)
}

// Checkbox returns the attributes of a checkbox.
func (f *form) Checkbox(name, value string, isChecked bool) template.HTMLAttr {
	if f.mistake.Input != nil {
		isChecked = slices.Contains(f.mistake.Input[name], value)
	}
	all := attributes(`type="checkbox" name="%s" value="%s"`, name, value) + f.fault(name)
	if isChecked {
		all += " checked"
	}
	return all
}

// Error returns the message for a field, if that field is at fault.
func (f *form) Error(name string) template.HTML {
	if f.mistake.Field != name {
		return ""
	}
	return f.report("")
}

// OtherError returns the message unless a field has shown it. The message then takes the focus.
func (f *form) OtherError() template.HTML { return f.report(` tabindex="-1" autofocus`) }

func (f *form) report(focus string) template.HTML {
	if f.reported == nil {
		return ""
	}
	f.reported.Shown = true
	f.reported = nil
	return template.HTML(`<p class="mistake" id="mistake" role="alert"` + focus + `>` + template.HTMLEscapeString(f.mistake.Message) + `</p>`)
}

func (f *form) value(name, initial string) string {
	if f.mistake.Input == nil {
		return initial
	}
	return f.mistake.Input.Get(name)
}

// fault returns the attributes that mark and focus a field, if that field is at fault.
func (f *form) fault(name string) template.HTMLAttr {
	if f.mistake.Field != name {
		return ""
	}
	return ` aria-invalid="true" aria-describedby="mistake" autofocus`
}

// attributes formats HTML attributes, and escapes their values.
func attributes(format string, values ...string) template.HTMLAttr {
	escaped := make([]any, len(values))
	for i, value := range values {
		escaped[i] = template.HTMLEscapeString(value)
	}
	return template.HTMLAttr(fmt.Sprintf(format, escaped...))
}
