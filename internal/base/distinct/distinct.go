// Package distinct removes the duplicates from lists.
package distinct

import (
	"cmp"
	"slices"
)

// Sorted returns the union of the lists in ascending order, or nil if they are all empty. It leaves
// its arguments unchanged.
func Sorted[E cmp.Ordered](lists ...[]E) []E {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}
