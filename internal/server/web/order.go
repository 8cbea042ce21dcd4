package web

import (
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Order is the order of a list whose column headings sort it.
type Order struct {
	// Sort names the column. Names ascend, and all other columns descend.
	Sort    string `json:"sort"`
	Reverse bool   `json:"reverse,omitempty"`

	query url.Values
}

// requestedOrder returns the order that a request selects. The first column is the default.
func requestedOrder(r *route.Request, columns ...string) Order {
	return Order{Sort: r.Choice("sort", columns...), Reverse: r.Choice("reverse", "", "1") != "", query: r.URL.Query()}
}

// directed converts the result of a comparison to the requested direction.
func (o Order) directed(comparison int) int {
	if o.Reverse {
		return -comparison
	}
	return comparison
}

// heading is a column heading that links to the list sorted by that column.
type heading struct {
	Title, Class, Link string
	Direction          string // the value of aria-sort; "" if the list is sorted by another column
}

// Heading returns the heading of a column. That of the current column reverses the order.
func (o Order) Heading(column, title, class string) heading {
	h := heading{Title: title, Class: class}
	query := url.Values{"sort": {column}, "q": o.query["q"], "in": o.query["in"], "n": o.query["n"]}
	if column == o.Sort {
		h.Direction = "descending"
		if ascends := column == "name"; ascends != o.Reverse {
			h.Direction = "ascending"
		}
		if !o.Reverse {
			query.Set("reverse", "1")
		}
	}
	h.Link = pageQuery(query, 1)
	return h
}
