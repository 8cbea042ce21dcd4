package state

import (
	"encoding/json"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// maxWithheldBytes keeps the State small enough for its record.
const maxWithheldBytes = 16 << 10

// WithheldImages holds the entries of a denylist for what another copy of the registry has blocked
// or purged.
type WithheldImages []statefile.Block

// Entries returns the entries.
func (w WithheldImages) Entries() (entries []denylist.Entry) {
	for _, b := range w {
		entries = append(entries, denylist.Entry(b))
	}
	return entries
}

// With adds as much of some entries as fits. It reports whether the set has grown, and whether
// anything was left out. The entries themselves precede their parts, so that one block with many
// descendants displaces no other.
func (w WithheldImages) With(entries []denylist.Entry) (union WithheldImages, grown, overflows bool) {
	union = slices.Clone(w)
	room := maxWithheldBytes - jsonSize(w)
	take := func(v any) bool {
		size := jsonSize(v) + len(`,"parts":[]`)
		if size > room {
			overflows = true
			return false
		}
		room -= size
		grown = true
		return true
	}
	find := func(e denylist.Entry) int {
		return slices.IndexFunc(union, func(b statefile.Block) bool { return b.Image == e.Image })
	}
	for _, e := range entries {
		b := statefile.Block{Image: e.Image, Digest: e.Digest, Reason: e.Reason, Since: e.Since}
		if find(e) < 0 && take(b) {
			union = append(union, b)
		}
	}
	for _, e := range entries {
		i := find(e)
		for _, part := range e.Parts {
			if i >= 0 && !slices.Contains(union[i].Parts, part) && take(part) {
				union[i].Parts = append(slices.Clip(union[i].Parts), part)
			}
		}
	}
	return union, grown, overflows
}

func jsonSize(v any) int {
	text, _ := json.Marshal(v) // Only a time after the year 9999 fails.
	return len(text)
}
