package api

import (
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Hold is the error with which Options.CheckPull postpones its answer. The Handler records the
// pull, releases the request's manifest and reservations, and then calls Wait.
type Hold struct {
	// Wait returns the error for the client, or nil to have the request served from its beginning.
	Wait func() error
}

func (*Hold) Error() string { return "the pull awaits a verdict" }

// serveWithHolds is like serve, but starts again after each Hold. The login, the tag, and the
// rules may all have changed in the meantime, so the request keeps nothing that it has learned.
func (c *call) serveWithHolds() error {
	original := c.r
	for {
		err := c.serve()
		hold, isHeld := errors.AsType[*Hold](err)
		if !isHeld {
			return err
		}
		if err := hold.Wait(); err != nil {
			return err
		}
		*c = call{h: c.h, w: c.w, r: original.WithContext(kv.AsOf(original.Context(), time.Now()))}
	}
}

// mayHold reports whether the request comes from a client that would fail without a Hold.
func (c *call) mayHold() bool { return c.usesImages() && c.r.Header.Get(inProcessHeader) == "" }
