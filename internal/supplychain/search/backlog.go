package search

import (
	"context"
	"fmt"
	"time"
)

// Backlog describes the work that awaits the scanners.
type Backlog struct {
	Due         int       // the number of images that need a scan
	Overdue     int       // the due images that have waited longer than Index.Backlog's delay
	LastAttempt time.Time // when the newest result or failure was stored; zero if there is none
}

// Backlog counts the images that need a scan, in the repositories for which visible returns true.
// An image counts as overdue if it has needed a scan for longer than delay. Backlog fails if some
// of these repositories are not indexed yet.
func (x *Index) Backlog(ctx context.Context, visible func(repository string) bool, delay time.Duration) (b Backlog, err error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return b, err
	}
	if v.pending > 0 {
		return b, fmt.Errorf("%d of %d repositories are not indexed yet", v.pending, v.visible)
	}
	now := x.now()
	earlier := now.Add(-delay)
	err = x.eachImage(ctx, v, func(f found, used activity) {
		m := f.manifest
		if at := m.scan.attempted; at != 0 && at.Time().After(b.LastAttempt) {
			b.LastAttempt = at.Time()
		}
		isDueAt := func(t time.Time) bool { return m.isDue(t, 0, used) || x.expiresSoon(f, t) }
		if !isDueAt(now) || x.isBlocked(ctx, f) {
			return
		}
		b.Due++
		if m.version.Time().Before(earlier) && isDueAt(earlier) {
			b.Overdue++
		}
	})
	return b, err
}
