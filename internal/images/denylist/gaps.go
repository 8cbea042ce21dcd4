package denylist

import (
	"strings"

	"github.com/opencontainers/go-digest"
)

// Earlier versions keep a part with this prefix, and it matches nothing there.
const gapPrefix = "gap-v1:"

// A Gap is something that the search for a file has not read. It makes a block incomplete.
type Gap struct {
	Search string        // a result of SearchID
	Layer  digest.Digest // "" if the gap is not one layer
}

// SearchID identifies the search for a path in a repository.
func SearchID(repository, path string) string {
	return digest.FromString(repository + " " + path).Encoded()[:16]
}

// Part returns the part that records the gap.
func (g Gap) Part() digest.Digest { return partFor(gapPrefix+g.Search+"_", g.Layer) }

// Gaps returns the gaps that the entry records.
func (e *Entry) Gaps() (gaps []Gap) {
	for _, part := range e.partsWith(gapPrefix) {
		search, layer, _ := strings.Cut(string(part), "_")
		gaps = append(gaps, Gap{Search: search, Layer: digest.Digest(layer)})
	}
	return gaps
}

// MarksIncomplete reports whether a part is Incomplete or records a Gap.
func MarksIncomplete(part digest.Digest) bool {
	return part == Incomplete || strings.HasPrefix(string(part), gapPrefix)
}
