package web

import (
	"errors"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images/search"
)

// SearchPage is the page that searches all repositories.
type SearchPage struct {
	Search string `json:"search"`
	search.Results
	Paging
}

func (h *Handler) search(r *request) (*page, error) {
	v := &SearchPage{Search: strings.TrimSpace(r.query("q"))}
	p := &page{Title: "Search", Section: "search", template: "search.html", view: v}
	if v.Search == "" && !r.wantsJSON() {
		return p, nil
	}
	q, err := search.ParseQuery(v.Search)
	if err != nil {
		return nil, refuseSearch(err)
	}
	rows := r.rows(pageSize, 10*pageSize)
	from := r.pageIndex() * rows
	results, err := h.opt.Search.Search(r.Context(), q, r.viewer.mayPull, from, rows)
	if errors.Is(err, search.ErrQuery) {
		return nil, refuseSearch(err)
	}
	if err != nil {
		return nil, err
	}
	v.Results, v.Paging = *results, pages(r.URL.Query(), from, results.HitCount, rows)
	return p, nil
}

// refuseSearch turns an error that wraps search.ErrQuery into a sentence.
func refuseSearch(err error) error {
	text := err.Error()
	return badRequest("%s%s.", strings.ToUpper(text[:1]), text[1:])
}
