// Package ops declares the operations that commands perform in a running registry. The server
// (route.Handle) and the client (apiclient.Do) share each declaration.
//
// The tags of a request's fields define its parameters:
//
//	json:"NAME"       names the parameter; the client omits it only with omitempty or omitzero
//	param:"required"  a JSON body must have it
//	param:"blank"     a form may leave it empty, as browsers do; JSON never may
//	param:"verbatim"  the values of a list are not split at commas and white space
//	form:"NAME"       with json:"-", only a form has it; its *string is nil if it is absent
//	query:"NAME"      names the parameter of a Query; the client omits a zero value
//
// An optional field must be omitted when it is unset, because older servers refuse parameters that
// they do not know. A list that restricts something uses omitzero, so that an empty list is sent
// and refused, instead of lifting the restriction.
package ops

// Op is a POST request that takes a Request, and responds with a Result.
type Op[Request, Result any] struct {
	Path string // relative to /ui/
}

// Query is a GET request whose query string holds a Request.
type Query[Request, Result any] struct {
	Path string // relative to /ui/
}

// Pattern returns the query's pattern for a ServeMux.
func (q Query[Request, Result]) Pattern() string { return "GET /ui/" + q.Path }

// None is the request of a Query without parameters.
type None struct{}
