package route

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
)

// Reply is the response to an operation.
type Reply[Result any] struct {
	Result Result
	Status int // of a response with Result; default: 200
	// Page is the response to a form. If it is nil, a form gets Result too.
	Page *Page
}

// Handle registers the function that performs an operation, for forms and for JSON bodies. The
// function checks the viewer's permissions, and writes the audit record.
func Handle[Req, Result any](rt *Router, op ops.Op[Req, Result], serve func(*Request, Req) (*Reply[Result], error)) {
	accepted := make(Parameters)
	fields := make(map[string][]int)
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Req]()) {
		if !field.Anonymous {
			name, fieldType := parameterOf(field)
			accepted[name] = fieldType
			fields[name] = field.Index
		}
	}
	rt.Action("/ui/"+op.Path, accepted, func(r *Request) (*Page, error) {
		var request Req
		for name := range r.PostForm {
			r.decode(name, reflect.ValueOf(&request).Elem().FieldByIndex(fields[name]).Addr().Interface())
		}
		reply, err := serve(r, request)
		switch {
		case err != nil:
			return nil, err
		case reply.Page == nil || r.SentJSON():
			return &Page{Template: JSONOnly, View: reply.Result, Status: reply.Status}, nil
		}
		return reply.Page, nil
	})
}

// parameterOf interprets the type and the tags of a request's field, as package ops defines them.
func parameterOf(field reflect.StructField) (name string, t FieldType) {
	switch reflect.Zero(field.Type).Interface().(type) {
	case string, *string:
		t = TextField
	case []string:
		t = ListField
	case json.Number:
		t = NumberField
	case bool:
		t = BoolField
	default:
		panic(fmt.Sprintf("the parameter %s has the unsupported type %s", field.Name, field.Type))
	}
	t.FormOnly = field.Tag.Get("form") != ""
	t.BlankInForm = t.FormOnly || strings.Contains(field.Tag.Get("param"), "blank")
	t.InEveryJSON = strings.Contains(field.Tag.Get("param"), "required")
	name, _, _ = strings.Cut(cmp.Or(field.Tag.Get("form"), field.Tag.Get("json")), ",")
	return name, t
}

// decode stores a parameter that ParseBody has accepted. The list from an empty input stays nil,
// whereas an input with only separators yields an empty list.
func (r *Request) decode(name string, field any) {
	switch field := field.(type) {
	case *string:
		*field = r.PostForm.Get(name)
	case **string:
		*field = new(r.PostForm.Get(name))
	case *json.Number:
		*field = json.Number(r.PostForm.Get(name))
	case *bool:
		*field = r.IsSet(name)
	case *[]string:
		if strings.Join(r.PostForm[name], "") != "" {
			*field = append([]string{}, r.Words(name)...)
		}
	}
}
