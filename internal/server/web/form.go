package web

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// fieldType is the JSON type of a parameter, worded for error messages.
type fieldType string

const (
	textField   fieldType = "a string that is not empty"
	listField   fieldType = "a string or a list of strings, none of them empty"
	numberField fieldType = "an integer"
)

// parameters are the fields that an action accepts in a JSON body.
type parameters map[string]fieldType

// action registers a handler for POST requests. The handler finds its parameters in
// PostForm, whether the client sent a form or a JSON object.
func (h *Handler) action(path string, accepted parameters, serve func(*request) (*page, error)) {
	pattern := http.MethodPost + " " + path
	h.page(pattern, func(r *request) (*page, error) {
		if err := r.parseBody(accepted); err != nil {
			return nil, err
		}
		return serve(r)
	})
	h.routes[pattern] = accepted
}

// wantsJSON reports whether the response must be JSON instead of HTML.
func (r *request) wantsJSON() bool {
	accept := r.Header.Get("Accept")
	return r.sentJSON() || strings.Contains(accept, "application/json") && !strings.Contains(accept, "text/html")
}

// sentJSON reports whether the request has a JSON body instead of a form.
func (r *request) sentJSON() bool {
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return r.Method == http.MethodPost && mediaType == "application/json"
}

// parseBody fills PostForm.
func (r *request) parseBody(accepted parameters) error {
	if r.sentJSON() {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return &Problem{http.StatusBadRequest, "The request body is incomplete or larger than 1 MiB."}
		}
		r.PostForm, err = accepted.decode(body)
		return err
	}
	if err := r.ParseForm(); err != nil {
		return &Problem{http.StatusBadRequest, "This form cannot be read."}
	}
	for name := range r.PostForm {
		if strings.HasPrefix(strings.TrimSpace(name), "{") { // curl -d labels every body as a form.
			return &Problem{http.StatusBadRequest, "The body looks like JSON. Send it with Content-Type: application/json."}
		}
	}
	return nil
}

// decode converts a JSON object into form values. It rejects unknown and empty parameters, because ignoring such a
// parameter would widen the action: a token would get no restriction, and an undelete would restore the entire
// repository.
func (p parameters) decode(body []byte) (url.Values, error) {
	var object map[string]json.RawMessage
	if err := json.Unmarshal(body, &object); err != nil || object == nil {
		return nil, &Problem{http.StatusBadRequest, "The request body must be a JSON object."}
	}
	form := make(url.Values)
	for _, name := range slices.Sorted(maps.Keys(object)) {
		want, known := p[name]
		if !known {
			return nil, &Problem{http.StatusBadRequest, fmt.Sprintf("Unknown parameter %.64q. The parameters of this request are %q.", name, slices.Sorted(maps.Keys(p)))}
		}
		values, err := want.decode(object[name])
		if err != nil {
			return nil, &Problem{http.StatusBadRequest, fmt.Sprintf("The parameter %q must be %s.", name, want)}
		}
		form[name] = values
	}
	return form, nil
}

func (t fieldType) decode(value json.RawMessage) (list []string, err error) {
	switch {
	case t == numberField:
		list = []string{string(value)}
		_, err = strconv.Atoi(list[0])
	case t == listField && bytes.HasPrefix(value, []byte("[")):
		err = json.Unmarshal(value, &list)
	default:
		list = make([]string, 1)
		err = json.Unmarshal(value, &list[0])
	}
	if err == nil && (len(list) == 0 || slices.ContainsFunc(list, isBlank)) {
		err = errors.New("empty value")
	}
	return list, err
}

// isBlank reports whether a value consists only of the separator characters that a form uses between names.
func isBlank(s string) bool {
	return strings.TrimFunc(s, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) == ""
}
