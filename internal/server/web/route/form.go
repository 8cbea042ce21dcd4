package route

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/workload"
)

// The code in this file rejects a POST request unless it understands every parameter, because
// ignoring a parameter could make the action do more than the client intended. For example, a
// misspelled parameter could create a token without restrictions, or restore an entire repository
// instead of one tag.

// These are the media types of request bodies.
const (
	JSONType = "application/json"
	FormType = "application/x-www-form-urlencoded"
)

const htmlType = "text/html; charset=utf-8"

// FieldType describes the values of a parameter.
type FieldType struct {
	description  string // the accepted values in words, for error messages
	List, Number bool
	Boolean      bool
	BlankInForm  bool // a form may leave the value empty, because browsers also submit empty inputs
	FormOnly     bool
	InEveryJSON  bool // a JSON body must have the field
	// Request is the type that declares the parameter, from which openapi.yaml is generated.
	Request reflect.Type
}

// These are the types of parameters.
var (
	TextField   = FieldType{description: "a string that is not empty"}
	ListField   = FieldType{description: "a string or a list of strings, none of them empty", List: true}
	NumberField = FieldType{description: "an integer", Number: true}
	BoolField   = FieldType{description: "true or false", Boolean: true}
)

// Parameters describes the fields that a POST route accepts in its body, by name.
type Parameters map[string]FieldType

// Names returns the sorted names of the parameters that a JSON body may contain.
func (p Parameters) Names() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p)), func(name string) bool { return p[name].FormOnly })
}

// WantsJSON reports whether the response must be JSON instead of HTML. JSON is the default, because
// generated API clients send no Accept header, whereas browsers always ask for HTML. The exception
// is a posted form, which gets HTML unless it asks for JSON.
func (r *Request) WantsJSON() bool {
	switch accept := r.Header.Get("Accept"); {
	case r.SentJSON():
		return true
	case strings.Contains(accept, "text/html"):
		return false
	default:
		return r.bodyType() != FormType || strings.Contains(accept, JSONType)
	}
}

// SentJSON reports whether the request has a JSON body instead of a form.
func (r *Request) SentJSON() bool { return r.bodyType() == JSONType }

// bodyType returns the media type of the body of a POST request, and "" for other methods.
func (r *Request) bodyType() string {
	if r.Method != http.MethodPost {
		return ""
	}
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return mediaType
}

// IsSet returns the value of a BoolField.
func (r *Request) IsSet(name string) bool { return r.PostForm.Get(name) == "true" }

// Words returns the names in a ListField, whose values may each hold several names.
func (r *Request) Words(name string) []string {
	return slices.Collect(strings.FieldsSeq(strings.ReplaceAll(strings.Join(r.PostForm[name], " "), ",", " ")))
}

// ParseBody decodes a JSON or form body into r.PostForm, and rejects parameters that are not in
// accepted.
func (r *Request) ParseBody(accepted Parameters) error {
	if r.URL.RawQuery != "" {
		return BadRequest("This request takes no query string. Send its parameters in the body.")
	}
	body, err := r.ReadBody()
	switch {
	case err != nil:
	case r.SentJSON():
		r.PostForm, err = accepted.decodeJSON(credentials.ToUTF8(body))
	case r.bodyType() == FormType || len(body) == 0:
		r.PostForm, err = r.decodeForm(accepted, string(body))
	default:
		err = NewProblem(http.StatusUnsupportedMediaType, "Send the parameters as a JSON object, with Content-Type: application/json.")
	}
	return err
}

func (p Parameters) unknown(name string) error {
	return BadRequest("Unknown parameter %.64q. The parameters of this request are %q.", name, p.Names()).WithCode(apicode.UnknownParameter)
}

func repeated(name string) error { return BadRequest("The parameter %q may be given only once.", name) }

// Mismatch returns the error for a parameter whose value does not have this type.
func (t FieldType) Mismatch(name string) error {
	return InField(name, BadRequest("The parameter %q must be %s.", name, t.description))
}

// decodeForm parses and checks a URL-encoded form.
func (r *Request) decodeForm(p Parameters, body string) (url.Values, error) {
	if strings.HasPrefix(strings.TrimSpace(body), "{") { // curl -d sends the Content-Type of a form even with a JSON body.
		return nil, BadRequest("The body looks like JSON. Send it with Content-Type: application/json.")
	}
	form, err := url.ParseQuery(body)
	if err != nil {
		return nil, BadRequest("This form cannot be read.")
	}
	r.takeOrigin(form)
	for _, name := range slices.Sorted(maps.Keys(form)) {
		switch want, known := p[name]; {
		case !known:
			return nil, p.unknown(name)
		case len(form[name]) > 1 && !want.List:
			return nil, repeated(name)
		case slices.ContainsFunc(form[name], isBlank) && !want.BlankInForm:
			return nil, want.Mismatch(name)
		case want.Boolean && form.Get(name) != "true" && form.Get(name) != "false":
			return nil, want.Mismatch(name)
		}
	}
	return form, nil
}

// decodeJSON converts a JSON object into form values. It reads the object member by member, because
// json.Unmarshal would silently drop all but the last value of a repeated name.
func (p Parameters) decodeJSON(body []byte) (url.Values, error) {
	d := json.NewDecoder(bytes.NewReader(body))
	if first, _ := d.Token(); first != json.Delim('{') || !json.Valid(body) {
		return nil, BadRequest("The request body must be a JSON object.")
	}
	d.UseNumber()
	form := make(url.Values)
	for d.More() {
		key, _ := d.Token() // The body is valid, so this cannot fail.
		name, _ := key.(string)
		want, known := p[name]
		if !known || want.FormOnly {
			return nil, p.unknown(name)
		}
		if form.Has(name) {
			return nil, repeated(name)
		}
		values, err := want.decode(d)
		if errors.Is(err, ErrLongList) {
			return nil, BadRequest("The parameter %q is limited to %d values.", name, maxListValues)
		}
		if err != nil {
			return nil, want.Mismatch(name)
		}
		form[name] = values
	}
	for _, name := range p.Names() {
		if p[name].InEveryJSON && !form.Has(name) {
			return nil, BadRequest("The parameter %q is required.", name)
		}
	}
	return form, nil
}

// maxListValues limits each list in a JSON body. The longest one is a report of running images.
// url.ParseQuery limits the values of a form.
const maxListValues = workload.MaxReferences

var (
	ErrLongList = errors.New("too many values")
	errMismatch = errors.New("empty value or wrong type")
)

// decode reads the next value of a valid JSON document from d, and converts it to form values. It
// fails if the value is empty or does not have the type t.
func (t FieldType) decode(d *json.Decoder) (list []string, err error) {
	token, _ := d.Token()
	if !t.List || token != json.Delim('[') {
		value, err := t.convert(token)
		return []string{value}, err
	}
	for d.More() {
		if len(list) == maxListValues {
			return nil, ErrLongList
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
func (t FieldType) convert(token json.Token) (string, error) {
	if number, ok := token.(json.Number); ok && t.Number {
		_, err := strconv.Atoi(string(number))
		return string(number), err
	}
	if value, ok := token.(bool); ok && t.Boolean {
		return strconv.FormatBool(value), nil
	}
	text, _ := token.(string)
	if t.Number || t.Boolean || isBlank(text) {
		return "", errMismatch
	}
	return text, nil
}

// isBlank reports whether a form value consists only of commas and white space. These characters
// separate the names in a field that holds a list, so such a value is an empty list.
func isBlank(s string) bool {
	return strings.TrimFunc(s, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) == ""
}
