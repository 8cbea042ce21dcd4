package web

import (
	"net/url"
	"reflect"
	"strconv"
)

// Position implements route.PagedView.
func (p Paging) Position() (page, pages int) { return p.Page, p.Pages }

// Position implements route.PagedView.
func (p *TeamPage) Position() (page, pages int) {
	if p.Listing == nil {
		return 1, 1
	}
	return p.Listing.Position()
}

// pagedList is the part of a list that a browser gets, whereas JSON has the whole list.
type pagedList struct {
	Items any
	Paging
}

// Paged returns the page of a slice that the query parameter with the given name selects.
func (f *frame) Paged(parameter string, slice any) (pagedList, error) {
	address, err := url.Parse(f.Base + f.formPage)
	if err != nil {
		return pagedList{}, err
	}
	query := address.Query()
	linkTo := func(page int) string {
		query.Set(parameter, strconv.Itoa(page))
		return address.EscapedPath() + "?" + query.Encode()
	}
	list := reflect.ValueOf(slice)
	p := pagedList{Paging: Paging{Pages: max((list.Len()+pageSize-1)/pageSize, 1)}}
	requested, _ := strconv.Atoi(query.Get(parameter))
	p.Page = min(max(requested, 1), p.Pages)
	p.Items = list.Slice((p.Page-1)*pageSize, min(p.Page*pageSize, list.Len())).Interface()
	if p.Page > 1 {
		p.Previous = linkTo(p.Page - 1)
	}
	if p.Page < p.Pages {
		p.Next = linkTo(p.Page + 1)
		p.Last = linkTo(p.Pages)
	}
	return p, nil
}
