package contents

import (
	"cmp"
	"iter"
	"slices"
)

// ageOrder keeps entries sorted by the time of their last change. Few entries change between two
// scans, so it sorts only those, and merges them with the others.
type ageOrder struct {
	sorted  []entry
	updates uint32
}

func compareAges(a, b entry) int {
	return cmp.Or(cmp.Compare(a.changed, b.changed), cmp.Compare(a.place, b.place))
}

// update returns the given entries, oldest first. The result is valid until the next call.
func (o *ageOrder) update(entries iter.Seq[entry]) []entry {
	previous := o.updates
	o.updates++
	var added []entry
	for e := range entries {
		if previous == 0 || e.ordering != previous {
			added = append(added, e)
		}
		e.ordering = o.updates
	}
	slices.SortFunc(added, compareAges)
	kept := slices.DeleteFunc(o.sorted, func(e entry) bool { return e.ordering != o.updates })

	// Merge from the end, where new entries usually belong.
	o.sorted = slices.Grow(kept, len(added))[:len(kept)+len(added)]
	for k, a := len(kept)-1, len(added)-1; a >= 0; {
		if k >= 0 && compareAges(o.sorted[k], added[a]) > 0 {
			o.sorted[k+a+1] = o.sorted[k]
			k--
		} else {
			o.sorted[k+a+1] = added[a]
			a--
		}
	}
	return o.sorted
}
