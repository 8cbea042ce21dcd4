package contents

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"time"
)

// ageOrder sorts items by the time of their last change, and cuts that sequence into parts.
//
// Sorting by time puts the manifest and the tag of a push into the same part, so only one part has
// to be uploaded again. Assigning items to parts by hash would change two parts for each push.
//
// As in content-defined chunking, the cut points depend on the items rather than on their
// positions. Deleting an item therefore rarely changes more than one part.
type ageOrder struct {
	parts           []*Part // oldest first
	changes         []*item // added or removed since the last update
	manifests, tags int
}

func compareAges(a, b *item) int {
	const second = int64(time.Second)
	if order := cmp.Or(cmp.Compare(a.changed/second, b.changed/second), cmp.Compare(a.place, b.place)); order != 0 {
		return order
	}
	return bytes.Compare(a.sum[:], b.sum[:])
}

// include adds or removes an item. The parts reflect the change after the next update.
func (o *ageOrder) include(it *item, included bool) {
	if it.has(isIncluded) == included {
		return
	}
	it.set(isIncluded, included)
	o.changes = append(o.changes, it)
	delta := -1
	if included {
		delta = 1
	}
	if !it.has(isTag) {
		o.manifests += delta
	} else if it.target != "" {
		o.tags += delta
	}
}

// update cuts the changed parts again, and their successors until a new cut meets an old one.
func (o *ageOrder) update(partSize int) {
	changes, old := o.changes, o.parts
	if len(changes) == 0 {
		return
	}
	slices.SortFunc(changes, compareAges)
	o.changes = nil
	o.parts = make([]*Part, 0, len(old)+1)
	var open []*item // the items after the last cut
	for len(open) > 0 || len(changes) > 0 {
		if len(open) == 0 && len(old) > 0 {
			unchanged := sort.Search(len(old)-1, func(i int) bool { return !old[i].precedes(changes[0]) })
			o.parts = append(o.parts, old[:unchanged]...)
			old = old[unchanged:]
		}
		n := len(changes) // The newest part takes all later items.
		if len(old) > 1 {
			n = sort.Search(n, func(i int) bool { return old[0].precedes(changes[i]) })
		}
		if len(old) > 0 {
			open = append(open, old[0].items...)
			old = old[1:]
		}
		open = slices.DeleteFunc(append(open, changes[:n]...), func(it *item) bool { return !it.has(isIncluded) })
		changes = changes[n:]
		slices.SortFunc(open, compareAges)
		open = o.cut(slices.Compact(open), partSize, len(old) == 0)
	}
	o.parts = append(o.parts, old...)
}

func (p *Part) precedes(it *item) bool { return compareAges(p.items[len(p.items)-1], it) < 0 }

// cut appends the parts that end within items, and returns the remaining items.
//
// Each part first takes partSize/2 entries. After that, each entry ends the part with a probability
// of 2/partSize, decided by its hash. That adds another partSize/2 entries on average.
func (o *ageOrder) cut(items []*item, partSize int, areNewest bool) []*item {
	half := (partSize + 1) / 2
	start, total := 0, 0
	for i, it := range items {
		total += int(it.weight)
		isCut := total > half && it.place%uint32(half) < uint32(it.weight)
		isEnd := areNewest && i == len(items)-1
		if isCut || isEnd || total >= 4*partSize {
			o.parts = append(o.parts, newPart("", slices.Clone(items[start:i+1]), nil))
			start = i + 1
			total = 0
		}
	}
	return items[start:]
}
