package api

import (
	"io"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// requestCost is about how many bytes one connection to a bucket transfers in the time that a
	// further request takes.
	requestCost = 1 << 20
	// wholeSpeedup is how much faster a whole blob arrives than a range of the same size, because
	// it is fetched over parallel connections.
	wholeSpeedup = 8
	// maxSkip limits how many bytes in a row are read without sending anything, so that the
	// client's connection does not time out.
	maxSkip = 256 << 20
)

// isFasterInOnePass reports whether the ranges of a remote blob should be cut from one read of the
// whole blob. That is true for a partial pull (zstd:chunked), which asks for hundreds of ranges in
// ascending order.
func isFasterInOnePass(spans []span, size int64) bool {
	var end, cost int64
	for _, s := range spans {
		if s.start < end || s.start-end > maxSkip {
			return false
		}
		end = s.start + s.length
		cost += requestCost + s.length
	}
	return size-end <= maxSkip && size/wholeSpeedup <= cost
}

// sendInOnePass is like sendEach, but reads the whole blob once, and skips what lies between the
// ranges. Unlike a read of a range, such a read is verified, shared with other clients, and cached.
func (c *call) sendInOnePass(b *images.Blob, spans []span, headers []string) error {
	r := c.h.open(b, c.r.Context(), images.RangeRequest{Length: b.Size})
	defer r.Close()
	var offset int64
	for i, s := range spans {
		if _, err := io.CopyN(io.Discard, r, s.start-offset); err != nil {
			return err
		}
		if _, err := io.WriteString(c.w, headers[i]); err != nil {
			return err
		}
		if _, err := io.CopyN(c.w, r, s.length); err != nil {
			return err
		}
		offset = s.start + s.length
	}
	// Read the rest too, because an abandoned download is neither verified nor cached.
	_, err := r.WriteTo(io.Discard)
	return err
}
