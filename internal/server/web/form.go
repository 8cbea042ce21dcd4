package web

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/workload"
)

// The code in this file rejects a POST request unless it understands every parameter, because
// ignoring a parameter could make the action do more than the client intended. For example, a
// misspelled parameter could create a token without restrictions, or restore an entire repository
// instead of one tag.

const (
	jsonType = "application/json"
	formType = "application/x-www-form-urlencoded"
)

// fieldType describes the values of a parameter.
type fieldType struct {
	description  string // the accepted values in words, for error messages
	list, number bool
	boolean      bool
	blankInForm  bool // a form may leave the value empty, because browsers also submit empty inputs
	formOnly     bool
	inEveryJSON  bool // a JSON body must have the field
}

var (
	textField   = fieldType{description: "a string that is not empty"}
	listField   = fieldType{description: "a string or a list of strings, none of them empty", list: true}
	numberField = fieldType{description: "an integer", number: true}
	boolField   = fieldType{description: "true or false", boolean: true}
	// pageField is the type of a form field that names the page to which the browser returns after
	// the action.
	pageField = fieldType{blankInForm: true, formOnly: true}
)

// orBlank returns a copy of t that also accepts an empty value in a form, but not in JSON.
func (t fieldType) orBlank() fieldType {
	t.blankInForm = true
	return t
}

// required returns a copy of t for a parameter that every JSON body must contain.
func (t fieldType) required() fieldType {
	t.inEveryJSON = true
	return t
}

// parameters describes the fields that a POST route accepts in its body, by name.
type parameters map[string]fieldType

// names returns the sorted names of the parameters that a JSON body may contain.
func (p parameters) names() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p)), func(name string) bool { return p[name].formOnly })
}

// action registers a handler for POST requests. The handler finds its parameters in PostForm,
// whether the client sent a form or a JSON object.
func (rt *router) action(path string, accepted parameters, serve func(*request) (*page, error)) {
	rt.upload(http.MethodPost+" "+path, accepted, func(r *request) (*page, error) {
		if err := r.parseBody(accepted); err != nil {
			return nil, err
		}
		return serve(r)
	})
}

// wantsJSON reports whether the response must be JSON instead of HTML. JSON is the default, because
// generated API clients send no Accept header, whereas browsers always ask for HTML. The exception
// is a posted form, which gets HTML unless it asks for JSON.
func (r *request) wantsJSON() bool {
	switch accept := r.Header.Get("Accept"); {
	case r.sentJSON():
		return true
	case strings.Contains(accept, "text/html"):
		return false
	default:
		return r.bodyType() != formType || strings.Contains(accept, jsonType)
	}
}

// sentJSON reports whether the request has a JSON body instead of a form.
func (r *request) sentJSON() bool { return r.bodyType() == jsonType }

// bodyType returns the media type of the body of a POST request, and "" for other methods.
func (r *request) bodyType() string {
	if r.Method != http.MethodPost {
		return ""
	}
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return mediaType
}

// isSet returns the value of a boolField.
func (r *request) isSet(name string) bool { return r.PostForm.Get(name) == "true" }

// words returns the names in a listField, whose values may each hold several names.
func (r *request) words(name string) []string {
	return slices.Collect(strings.FieldsSeq(strings.ReplaceAll(strings.Join(r.PostForm[name], " "), ",", " ")))
}

func badRequest(format string, args ...any) error {
	return newProblem(http.StatusBadRequest, fmt.Sprintf(format, args...))
}

// parseBody decodes a JSON or form body into r.PostForm, and rejects parameters that are not in
// accepted.
func (r *request) parseBody(accepted parameters) error {
	if r.URL.RawQuery != "" {
		return badRequest("This request takes no query string. Send its parameters in the body.")
	}
	body, err := r.readBody()
	switch {
	case err != nil:
	case r.sentJSON():
		r.PostForm, err = accepted.decodeJSON(credentials.ToUTF8(body))
	case r.bodyType() == formType || len(body) == 0:
		r.PostForm, err = accepted.decodeForm(string(body))
	default:
		err = newProblem(http.StatusUnsupportedMediaType, "Send the parameters as a JSON object, with Content-Type: application/json.")
	}
	return err
}

func (p parameters) unknown(name string) error {
	return badRequest("Unknown parameter %.64q. The parameters of this request are %q.", name, p.names())
}

func repeated(name string) error { return badRequest("The parameter %q may be given only once.", name) }

func (t fieldType) mismatch(name string) error {
	return badRequest("The parameter %q must be %s.", name, t.description)
}

// decodeForm parses and checks a URL-encoded form.
func (p parameters) decodeForm(body string) (url.Values, error) {
	if strings.HasPrefix(strings.TrimSpace(body), "{") { // curl -d sends the Content-Type of a form even with a JSON body.
		return nil, badRequest("The body looks like JSON. Send it with Content-Type: application/json.")
	}
	form, err := url.ParseQuery(body)
	if err != nil {
		return nil, badRequest("This form cannot be read.")
	}
	for _, name := range slices.Sorted(maps.Keys(form)) {
		switch want, known := p[name]; {
		case !known:
			return nil, p.unknown(name)
		case len(form[name]) > 1 && !want.list:
			return nil, repeated(name)
		case slices.ContainsFunc(form[name], isBlank) && !want.blankInForm:
			return nil, want.mismatch(name)
		case want.boolean && form.Get(name) != "true" && form.Get(name) != "false":
			return nil, want.mismatch(name)
		}
	}
	return form, nil
}

// decodeJSON converts a JSON object into form values. It reads the object member by member, because
// json.Unmarshal would silently drop all but the last value of a repeated name.
func (p parameters) decodeJSON(body []byte) (url.Values, error) {
	d := json.NewDecoder(bytes.NewReader(body))
	if first, _ := d.Token(); first != json.Delim('{') || !json.Valid(body) {
		return nil, badRequest("The request body must be a JSON object.")
	}
	d.UseNumber()
	form := make(url.Values)
	for d.More() {
		key, _ := d.Token() // The body is valid, so this cannot fail.
		name, _ := key.(string)
		want, known := p[name]
		if !known || want.formOnly {
			return nil, p.unknown(name)
		}
		if form.Has(name) {
			return nil, repeated(name)
		}
		values, err := want.decode(d)
		if errors.Is(err, errLongList) {
			return nil, badRequest("The parameter %q is limited to %d values.", name, maxListValues)
		}
		if err != nil {
			return nil, want.mismatch(name)
		}
		form[name] = values
	}
	for _, name := range p.names() {
		if p[name].inEveryJSON && !form.Has(name) {
			return nil, badRequest("The parameter %q is required.", name)
		}
	}
	return form, nil
}

// maxListValues limits each list in a JSON body. The longest one is a report of running images.
// url.ParseQuery limits the values of a form.
const maxListValues = workload.MaxReferences

var (
	errLongList = errors.New("too many values")
	errMismatch = errors.New("empty value or wrong type")
)

// decode reads the next value of a valid JSON document from d, and converts it to form values. It
// fails if the value is empty or does not have the type t.
func (t fieldType) decode(d *json.Decoder) (list []string, err error) {
	token, _ := d.Token()
	if !t.list || token != json.Delim('[') {
		value, err := t.convert(token)
		return []string{value}, err
	}
	for d.More() {
		if len(list) == maxListValues {
			return nil, errLongList
		}
		token, _ = d.Token()
		value, err := t.convert(token)
		if err != nil {
			return nil, err
		}
		list = append(list, value)
	}
	if len(list) == 0 {
		return nil, errMismatch
	}
	_, err = d.Token() // the end of the list
	return list, err
}

// convert returns the form value of one JSON token.
func (t fieldType) convert(token json.Token) (string, error) {
	if number, ok := token.(json.Number); ok && t.number {
		_, err := strconv.Atoi(string(number))
		return string(number), err
	}
	if value, ok := token.(bool); ok && t.boolean {
		return strconv.FormatBool(value), nil
	}
	text, _ := token.(string)
	if t.number || t.boolean || isBlank(text) {
		return "", errMismatch
	}
	return text, nil
}

// isBlank reports whether a form value consists only of commas and white space. These characters
// separate the names in a field that holds a list, so such a value is an empty list.
func isBlank(s string) bool {
	return strings.TrimFunc(s, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) == ""
}
