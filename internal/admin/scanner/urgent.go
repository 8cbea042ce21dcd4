package scanner

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

const (
	// maxFailurePause limits the pause after a failed request for urgent images, because the next
	// request may reach a machine that works.
	maxFailurePause = 30 * time.Second
	// minIdlePause paces the requests to a registry that answers without waiting.
	minIdlePause = time.Second
)

// Idle waits for an interval, during which it scans only the images whose pulls are held. It fails
// as Run does, except that it tolerates a registry that cannot list these images.
func (s *Scanner) Idle(ctx context.Context, interval time.Duration) error {
	end := time.Now().Add(interval)
	attempted := make(map[search.DueImage]bool)
	for left := interval; left > 0; left = time.Until(end) {
		asked := time.Now()
		urgent, err := s.Registry.Urgent(ctx, left)
		if len(urgent) == 0 {
			clear(attempted) // The cache may evict an image with its scan, and fetch it again.
		}
		switch image, found := firstNew(urgent, attempted); {
		case err != nil:
			err = sleep.For(ctx, min(time.Until(end), maxFailurePause))
		case found:
			var vex VEX
			if vex, err = s.readVEX(); err == nil {
				err = s.scanWithUrgent(ctx, vex, image, attempted)
			}
		default:
			err = sleep.For(ctx, min(time.Until(end), minIdlePause-time.Since(asked)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// scanWithUrgent scans an image, and then all urgent images. It adds each of them to attempted.
func (s *Scanner) scanWithUrgent(ctx context.Context, vex VEX, image search.DueImage, attempted map[search.DueImage]bool) error {
	for found := true; found; {
		attempted[image] = true
		if err := s.scanAndStore(ctx, vex, image); err != nil {
			return err
		}
		urgent, _ := s.Registry.Urgent(ctx, 0) // After an error, the next list of due images has them.
		image, found = firstNew(urgent, attempted)
	}
	return nil
}

func firstNew(urgent []search.DueImage, attempted map[search.DueImage]bool) (_ search.DueImage, found bool) {
	i := slices.IndexFunc(urgent, func(image search.DueImage) bool { return !attempted[image] })
	if i < 0 {
		return search.DueImage{}, false
	}
	return urgent[i], true
}
