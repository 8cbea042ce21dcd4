package check

import (
	"context"
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// wholeInterval is how often KeepWhole looks for new disks, which sends no requests.
const wholeInterval = 5 * time.Second

// KeepWhole copies everything to groups that get a new disk, or are added, in the background
// until stop is called. Until that is done, they prove nothing: see Fill.
func KeepWhole(s *store.Store) (stop func()) {
	c, err := NewChecker(s, Options{Repair: true, Incomplete: true})
	if err != nil || len(s.Groups().IDs) == 1 {
		return func() {} // nothing can be copied
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		log := s.Options().Logger
		for ctx.Err() == nil {
			switch filled, err := c.Fill(ctx); {
			case ctx.Err() != nil:
			case errors.Is(err, ErrMajorityLost), errors.Is(err, errIncomplete):
				s.Groups().Warn("disks", err.Error())
			case err != nil:
				log.Debug("groups cannot be filled now", "error", err) // mostly since one is away
			case len(filled) > 0:
				log.Info("everything was copied to the new disks", "groups", filled)
			}
			select {
			case <-ctx.Done():
			case <-time.After(wholeInterval):
			}
		}
	}()
	return func() { cancel(); <-ended }
}
