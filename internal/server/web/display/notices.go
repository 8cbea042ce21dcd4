package display

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"
)

// Notices are sentences that tell what a page could not read or has left out.
type Notices []string

// Add appends a formatted notice, unless it is already listed.
func (n *Notices) Add(format string, args ...any) { n.Merge(Notices{fmt.Sprintf(format, args...)}) }

// Merge appends the notices that are not listed yet.
func (n *Notices) Merge(other Notices) {
	for _, text := range other {
		if !slices.Contains(*n, text) {
			*n = append(*n, text)
		}
	}
}

// FirstRows returns the first items of a list, up to the given limit. It adds a notice if it drops
// any items.
func FirstRows[T any](items []T, limit int, noun string, notices *Notices) []T {
	if len(items) <= limit {
		return items
	}
	notices.Add("Only %s of the %s %s are shown.", humanize.Comma(int64(limit)), humanize.Comma(int64(len(items))), noun)
	return items[:limit]
}

// Short abbreviates a digest, and returns any other text unchanged.
func Short[T ~string](s T) string {
	if d := digest.Digest(s); d.Validate() == nil {
		return d.Encoded()[:12]
	}
	return string(s)
}
