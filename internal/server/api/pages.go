package api

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

const (
	// defaultListSize is the page size of a tag list if the client sends no query parameter n. The
	// value is large because many programs read only the first page.
	//
	// defaultListSize is also the default for the largest n that a client can request. Some
	// programs request n=10000 and stop after a few pages, so smaller pages would make them miss
	// tags.
	defaultListSize = 10000
	// defaultCatalogSize is the page size of the catalog if the client sends no query parameter n,
	// as in Docker's registry.
	defaultCatalogSize = 100
)

// pageSize returns the page size that the client has requested in the query parameter n, or
// defaultSize if there is none. A value above maxSize is reduced to maxSize. That is not an error,
// because the shortened page has a Link header to the next page ("Listing Tags" in the OCI
// specification).
func (c *call) pageSize(defaultSize, maxSize int) (int, error) {
	s := c.query.Get("n")
	if s == "" {
		return defaultSize, nil
	}
	if strings.Trim(s, "0123456789") != "" {
		return 0, newProblem(http.StatusBadRequest, codeUnsupported, "invalid n, which must be a non-negative number: "+clip(s), map[string]string{"n": clip(s)})
	}
	n, err := strconv.Atoi(s)
	if err != nil { // The number is too large for an int.
		n = maxSize
	}
	return min(n, maxSize), nil
}

// tags lists the tags of a repository ("Listing Tags").
func (c *call) tags() error {
	n, err := c.pageSize(max(defaultListSize, c.h.opt.TagsMax), c.h.opt.TagsMax)
	if err != nil {
		return err
	}
	page, more, err := c.h.store.Tags(c.r.Context(), c.route.name, c.query.Get("last"), n)
	if incomplete, ok := errors.AsType[Warning](err); ok {
		// The OCI specification requires a Warning header to have the warn-code 299 and the
		// warn-agent "-".
		c.w.Header().Set("Warning", `299 - `+string(appendText(nil, incomplete.Warning())))
	} else if err != nil {
		return err
	}
	if more && n > 0 && len(page) > 0 {
		c.link("/v2/"+c.requestedName+"/tags/list", page[len(page)-1], n)
	}
	return c.document("application/json", appendList(appendText([]byte(`{"name":`), c.route.name), `,"tags":[`, page))
}

// catalog lists the repositories, as Docker's registry does.
func (c *call) catalog() error {
	n, err := c.pageSize(min(defaultCatalogSize, c.h.opt.CatalogMax), c.h.opt.CatalogMax)
	if err != nil {
		return err
	}
	page, more, err := c.repositories(n)
	if err != nil {
		return err
	}
	if more && len(page) > 0 {
		c.link("/v2/_catalog", page[len(page)-1], n)
	}
	return c.document("application/json", appendList([]byte("{"), `"repositories":[`, page))
}

// repositories returns the next n repositories visible to the user. The names of other repositories
// must not leak, not even in the link to the next page.
func (c *call) repositories(n int) (page []string, more bool, err error) {
	if n == 0 {
		return nil, false, nil
	}
	last := c.query.Get("last")
	if c.grant.Visible == nil {
		return c.h.store.Repositories(c.r.Context(), last, n)
	}
	// Most users see most repositories, so the batches start at the size of the page, and double.
	size := min(n, defaultListSize) + 1
	for more = true; more && len(page) <= n; {
		var batch []string
		if batch, more, err = c.h.store.Repositories(c.r.Context(), last, size); err != nil {
			return nil, false, err
		}
		if len(batch) == 0 {
			break
		}
		last = batch[len(batch)-1]
		size = min(2*size, defaultListSize)
		for _, name := range batch {
			if c.grant.Visible(name) {
				page = append(page, name)
			}
		}
	}
	return page[:min(n, len(page))], len(page) > n, nil
}

// appendList appends an array of names as the last field of a JSON object, and closes the object.
// field is the JSON text before the first name, such as `,"tags":[`. appendList avoids
// encoding/json, which takes several times as long. Like Distribution, it ends the line, because
// the shell's "read" drops an unfinished one.
func appendList(b []byte, field string, names []string) []byte {
	size := len(field) + len("]}\n")
	for _, name := range names {
		size += len(name) + len(`"",`)
	}
	b = append(slices.Grow(b, size), field...)
	for i, name := range names {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendText(b, name)
	}
	return append(b, "]}\n"...)
}

// appendText appends a JSON string.
func appendText(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(s) // never fails for a string
			return append(b, quoted...)
		}
	}
	b = append(b, '"')
	b = append(b, s...)
	return append(b, '"')
}
