package api

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// The response to an open-ended range (bytes=N-) begins with openSteps steps of openStep bytes
	// each. The handler pauses after each step, so that little data is wasted if the client closes
	// the connection early.
	openStep  = 1 << 20
	openSteps = 16
	// openPause is the pause after each step. It gives the client time to close the connection.
	openPause = 4 * time.Millisecond
)

// copyOpen sends an open-ended range (bytes=N-). Some clients use such ranges for parallel
// downloads: they read a few MiB of each range, and then close the connection. At full speed, the
// registry would by then have written much more into the network buffers, and that data would be
// wasted.
//
// copyOpen therefore sends the start of the range in steps of openStep bytes. It pauses after each
// step, and stops if the client has closed the connection. A client that reads the entire range is
// delayed by less than 0.1 s in total.
//
// Smaller socket buffers do not solve the problem. In measurements, they wasted more data than the
// pauses and were much slower. With TLS and HTTP/2, they had no effect.
func (c *call) copyOpen(b *images.Blob, s span) error {
	inParts := s.length > openStep
	for step := 1; step <= openSteps && s.length > openStep; step++ {
		if err := c.copyRange(b, images.RangeRequest{Offset: s.start, Length: openStep, InParts: inParts}); err != nil {
			return err
		}
		s = span{s.start + openStep, s.length - openStep}
		if err := c.w.flush(); err != nil {
			return err
		}
		timer := time.NewTimer(c.h.openPause)
		select {
		case <-timer.C:
		case <-c.r.Context().Done():
			timer.Stop()
			return c.r.Context().Err()
		}
	}
	return c.copyRange(b, images.RangeRequest{Offset: s.start, Length: s.length, InParts: inParts})
}
