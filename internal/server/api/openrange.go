package api

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// openStep and openSteps divide the beginning of an open range: there is a
	// pause after each of the first 16 MiB.
	openStep  = 1 << 20
	openSteps = 16
	// openPause gives the client time to close the connection.
	openPause = 4 * time.Millisecond
)

// copyOpen sends a range without an end. Clients that download in parallel
// request one, read a few MiB, and close. Buffers on the way would take more than
// that, so there is a pause after each of the first steps, which ends when the
// client closes. This saves reading and sending data that the client discards,
// and costs other clients less than 0.1 s in total.
//
// Smaller socket buffers were measured to send more, to be much slower, and to
// have no effect on TLS and HTTP/2.
func (c *call) copyOpen(b *images.Blob, s span) error {
	if s.length > openStep {
		c.r = c.r.WithContext(images.WithParts(c.r.Context()))
	}
	for step := 1; step <= openSteps && s.length > openStep; step++ {
		if err := c.copy(b, span{s.start, openStep}); err != nil {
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
	return c.copy(b, s)
}
