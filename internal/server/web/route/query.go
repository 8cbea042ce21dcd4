package route

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
)

// Pages read their query parameters through the methods in this file, which record the parameters
// that had an effect. A JSON response names each ignored parameter in a Warning header.
//
// A GET is not refused for an unknown parameter, as a POST would be. A GET changes nothing, and
// links and scripts often carry extra parameters.

// Query returns the value of the named query parameter, without validating it. If the parameter is
// repeated, query returns its first value.
func (r *Request) Query(name string) string {
	return r.QueryIf(name, func(string) bool { return true })
}

// QueryIf returns the value of the named query parameter. It returns "" if the parameter is
// missing, or if the function valid rejects its value.
func (r *Request) QueryIf(name string, valid func(string) bool) string {
	values := r.URL.Query()[name]
	if len(values) == 0 || values[0] != "" && !valid(values[0]) {
		return ""
	}
	if len(values) == 1 {
		r.used.Store(name, true)
	}
	return values[0]
}

// Choice returns the value of the named query parameter if it is one of the given values. Otherwise
// it returns values[0], which is the default.
func (r *Request) Choice(name string, values ...string) string {
	value := r.QueryIf(name, func(s string) bool { return slices.Contains(values, s) })
	if value == "" {
		return values[0]
	}
	return value
}

// Rows returns the number of rows per page. The viewer chooses between two sizes, standard and
// large, with the query parameter "n". Any other value of "n" selects standard.
func (r *Request) Rows(standard, large int) int {
	if r.Choice("n", strconv.Itoa(standard), strconv.Itoa(large)) == strconv.Itoa(large) {
		return large
	}
	return standard
}

// maxPage limits the query parameter "page", so that the offset of a row cannot overflow.
const maxPage = 1_000_000

// PageIndex returns the page of a list that the request selects, counted from 0.
func (r *Request) PageIndex() int {
	n, _ := strconv.Atoi(r.QueryIf("page", func(s string) bool {
		n, err := strconv.Atoi(s)
		return err == nil && n >= 1 && n <= maxPage
	}))
	return max(n-1, 0)
}

// PagedView is a view that shows one page of a list.
type PagedView interface {
	// Position returns the number of the page, and the number of pages.
	Position() (page, pages int)
}

// withinList wraps a handler so that a browser gets the last page of a list instead of a later one,
// which would look like an empty list.
func withinList(serve func(*Request) (*Page, error)) func(*Request) (*Page, error) {
	return func(r *Request) (*Page, error) {
		p, err := serve(r)
		if err != nil {
			return nil, err
		}
		view, isPaged := p.View.(PagedView)
		if !isPaged || r.WantsJSON() {
			return p, nil
		}
		page, pages := view.Position()
		if page <= pages {
			return p, nil
		}
		query := r.URL.Query()
		query.Set("page", strconv.Itoa(pages))
		r.Request = r.Clone(r.Context())
		r.URL.RawQuery = query.Encode()
		return serve(r)
	}
}

// QueryLists returns all values of each of the named query parameters. It is for parameters that
// may be repeated.
func (r *Request) QueryLists(names ...string) url.Values {
	query, lists := r.URL.Query(), make(url.Values)
	for _, name := range names {
		r.used.Store(name, true)
		lists[name] = query[name]
	}
	return lists
}

// maxWarnings limits the Warning headers of a response.
const maxWarnings = 10

// warnOfIgnoredQuery adds a Warning header for each query parameter that had no effect.
func (r *Request) warnOfIgnoredQuery() {
	header := r.Writer.Header()
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		header.Add("Warning", `299 - "a malformed part of the query was ignored; escape semicolons and percent signs"`)
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if _, used := r.used.Load(name); !used && len(header["Warning"]) < maxWarnings {
			header.Add("Warning", fmt.Sprintf(`299 - "the query parameter %.64s is unknown, invalid, or repeated; see /ui/openapi.yaml"`, url.QueryEscape(name)))
		}
	}
}

// WantsRefresh reports whether the query parameter "refresh" asks for new values instead of cached
// ones.
func (r *Request) WantsRefresh() bool {
	return r.Choice("refresh", "", "1", "true") != ""
}
