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
	for left := interval; left > 0; left = time.Until(end) {
		asked := time.Now()
		image, found, err := s.nextUrgent(ctx, left)
		switch {
		case err != nil:
			err = sleep.For(ctx, min(time.Until(end), maxFailurePause))
		case found:
			var vex VEX
			if vex, err = s.readVEX(); err == nil {
				err = s.scanWithUrgent(ctx, vex, image, make(map[search.DueImage]bool))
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
		image, found, _ = s.nextUrgent(ctx, 0) // After an error, the next list of due images has them.
	}
	return nil
}

// nextUrgent returns the most urgent image. An image that remains listed is returned only once, so
// that it cannot occupy the scanner.
func (s *Scanner) nextUrgent(ctx context.Context, wait time.Duration) (_ search.DueImage, found bool, _ error) {
	urgent, err := s.Registry.Urgent(ctx, wait)
	// An image can return, because the cache may evict it with its scan, and fetch it again.
	s.taken = slices.DeleteFunc(s.taken, func(image search.DueImage) bool { return !slices.Contains(urgent, image) })
	for _, image := range urgent {
		if !slices.Contains(s.taken, image) {
			s.taken = append(s.taken, image)
			return image, true, nil
		}
	}
	return search.DueImage{}, false, err
}
