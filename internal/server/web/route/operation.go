package route

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/semaphore"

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
	HandlePage(rt, op, func(r *Request, request Req) (*Page, error) {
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

// HandleJSON is Handle for an operation without a form, with the checks of OnlyJSON.
func HandleJSON[Req, Result any](rt *Router, op ops.Op[Req, Result], serve func(*Request, Req) (Result, error)) {
	HandlePage(rt, op, func(r *Request, request Req) (*Page, error) {
		return OnlyJSON(func(r *Request) (any, error) { return serve(r, request) })(r)
	})
}

// HandleUpload is like HandleJSON, but reads the body only after the checks, and within a budget
// of bytes.
func HandleUpload[Req, Result any](rt *Router, op ops.Op[Req, Result], budget *semaphore.Weighted, serve func(*Request, Req) (Result, error)) {
	accepted := ParametersOf[Req]()
	rt.Upload("POST /ui/"+op.Path, accepted, WithBodyBudget(budget, OnlyJSON(func(r *Request) (any, error) {
		if err := r.ParseBody(accepted); err != nil {
			return nil, err
		}
		return serve(r, decodeBody[Req](r))
	})))
}

// HandlePage is Handle for a function that builds the whole response, such as an error that has a
// partial result.
func HandlePage[Req, Result any](rt *Router, op ops.Op[Req, Result], serve func(*Request, Req) (*Page, error)) {
	rt.Action("/ui/"+op.Path, ParametersOf[Req](), func(r *Request) (*Page, error) { return serve(r, decodeBody[Req](r)) })
}

// DecodeQuery returns the parameters of a query. An invalid value counts as absent.
func DecodeQuery[Req, Result any](r *Request, _ ops.Query[Req, Result]) (request Req) {
	for field, value := range reflect.ValueOf(&request).Elem().Fields() {
		name := field.Tag.Get("query")
		switch value := value.Addr().Interface().(type) {
		case *string:
			*value = r.Query(name)
		case *[]string:
			*value = r.QueryLists(name)[name]
		case *bool:
			*value = r.Choice(name, "false", "true") == "true"
		case *uint32:
			n, _ := strconv.ParseUint(r.QueryIf(name, isPositive), 10, 32)
			*value = uint32(n)
		default:
			panic(fmt.Sprintf("the parameter %s has the unsupported type %s", field.Name, field.Type))
		}
	}
	return request
}

func isPositive(s string) bool {
	n, err := strconv.ParseUint(s, 10, 32)
	return err == nil && n > 0
}

// fieldsOf returns the fields of a request, including those of its embedded structs.
func fieldsOf[Req any]() []reflect.StructField {
	return slices.DeleteFunc(reflect.VisibleFields(reflect.TypeFor[Req]()), func(f reflect.StructField) bool { return f.Anonymous })
}

// ParametersOf returns the parameters that the fields of a request's type declare.
func ParametersOf[Req any]() Parameters {
	accepted := make(Parameters)
	for _, field := range fieldsOf[Req]() {
		name, fieldType := parameterOf(field)
		fieldType.Request = reflect.TypeFor[Req]()
		accepted[name] = fieldType
	}
	return accepted
}

// decodeBody returns the parameters that ParseBody has accepted.
func decodeBody[Req any](r *Request) (request Req) {
	for _, field := range fieldsOf[Req]() {
		name, _ := parameterOf(field)
		value := reflect.ValueOf(&request).Elem().FieldByIndex(field.Index)
		switch {
		case !r.PostForm.Has(name):
		case strings.Contains(field.Tag.Get("param"), "verbatim"):
			value.Set(reflect.ValueOf(r.PostForm[name]))
		default:
			r.decode(name, value.Addr().Interface())
		}
	}
	return request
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
