package state

import (
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
)

// maxWithheld keeps the State small enough for its record.
const maxWithheld = 1000

// Withheld is a set of tokens that another copy of the registry has revoked, and of exceptions to
// pull rules that it has withdrawn. Both have random IDs. The zero value is empty.
type Withheld struct {
	IDs []string `json:"ids,omitempty"` // sorted
	// All means that there are too many IDs to list them, so that every ID counts.
	All bool `json:"all,omitempty"`
}

// Has reports whether the set has the given ID.
func (w Withheld) Has(id string) bool {
	_, found := slices.BinarySearch(w.IDs, id)
	return found || w.All
}

// With returns the union of the set and the given IDs, and whether it differs from the set.
func (w Withheld) With(ids []string) (_ Withheld, grown bool) {
	union := distinct.Sorted(w.IDs, ids)
	if w.All || len(union) > maxWithheld {
		return Withheld{All: true}, !w.All
	}
	return Withheld{IDs: union}, len(union) > len(w.IDs)
}
