package scanner

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

const (
	// failurePause is the pause after a failed request for urgent images. It is short because the
	// next request may reach a machine that works.
	failurePause = 30 * time.Second
	// minIdlePause paces the requests to a registry that answers without waiting.
	minIdlePause = time.Second
)

// urgentList is the dispatcher's knowledge of the images whose pulls are held.
type urgentList struct {
	// unread is the answer that has ended await. A second request would skip its first image, which
	// the registry now lists last.
	unread      *urgentAnswer
	nextRequest time.Time // the earliest time for the next waiting request
	// taken holds the listed images that have had a job, so that none can occupy the scanner.
	taken []search.DueImage
}

func (l *urgentList) forget(image search.DueImage) {
	l.taken = slices.DeleteFunc(l.taken, func(taken search.DueImage) bool { return taken == image })
}

type urgentAnswer struct {
	images      []search.DueImage
	nextRequest time.Time
}

// askUrgent tolerates a registry that cannot list urgent images, because they are also due.
func (s *Scanner) askUrgent(ctx context.Context, wait time.Duration) *urgentAnswer {
	asked := time.Now()
	images, err := s.Registry.Urgent(ctx, wait)
	if err != nil {
		return &urgentAnswer{nextRequest: time.Now().Add(failurePause)}
	}
	return &urgentAnswer{images: images, nextRequest: asked.Add(minIdlePause)}
}

// awaitUrgent waits for urgent images from askAt until the deadline. It returns nil if the deadline
// comes first.
func (s *Scanner) awaitUrgent(ctx context.Context, askAt, deadline time.Time) *urgentAnswer {
	_ = sleep.For(ctx, min(time.Until(askAt), time.Until(deadline)))
	left := time.Until(deadline)
	if left <= 0 || ctx.Err() != nil {
		return nil
	}
	return s.askUrgent(ctx, left)
}

// nextUrgent returns a job for the most urgent image that has had none, or nil.
func (d *dispatcher) nextUrgent(ctx context.Context) (*job, error) {
	l := &d.urgent
	answer := l.unread
	l.unread = nil
	if answer == nil {
		answer = d.askUrgent(ctx, 0)
	}
	l.nextRequest = answer.nextRequest
	// An image can return, because the cache may evict it with its scan, and fetch it again.
	l.taken = slices.DeleteFunc(l.taken, func(image search.DueImage) bool { return !slices.Contains(answer.images, image) })
	for _, image := range answer.images {
		if slices.Contains(l.taken, image) || d.isBusy(image.Digest) {
			continue
		}
		l.taken = append(l.taken, image)
		vex, err := d.readVEX()
		if err != nil {
			return nil, err
		}
		return newJob(image, answer.images, vex), nil
	}
	return nil, nil
}
