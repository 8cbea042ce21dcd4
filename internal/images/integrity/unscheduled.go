package integrity

import (
	"context"
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Garbage collection finds garbage only through reviews, so an object whose review was lost would
// never be removed. This file finds such objects.

// maxSuspects limits the number of suspects that are kept in memory.
const maxSuspects = 50_000

// suspect notes that an object may be garbage. c identifies the object. checkSuspects later
// verifies that garbage collection is scheduled to examine it.
func (a *analysis) suspect(ctx context.Context, c db.Review) error {
	a.mu.Lock()
	a.suspects[c.Encode()] = true
	full := len(a.suspects) >= maxSuspects
	a.mu.Unlock()
	if full {
		return a.checkSuspects(ctx)
	}
	return nil
}

// checkSuspects examines the objects that were noted as possible garbage. It reports those that are
// garbage now but have no scheduled review, because nothing would ever remove them. The repair
// schedules the review.
func (a *analysis) checkSuspects(ctx context.Context) error {
	a.mu.Lock()
	suspects := a.suspects
	a.suspects = make(map[string]bool)
	a.mu.Unlock()
	garbage := make(map[string]gc.Decision)
	// Read the scheduled reviews twice, to avoid a false report. Just after the first read, a
	// concurrent request may schedule a review and then turn the object into garbage. The object
	// would seem to have no review, but the second read finds it.
	for range 2 {
		if len(suspects) == 0 {
			return nil
		}
		if err := a.eachScheduledReview(ctx, func(c db.Review) {
			c.Content = format.ContentID{}
			delete(suspects, c.Encode())
			// A pending ReviewLink also covers the blob itself. If that review unlinks the blob
			// from its repository, it goes on to schedule a ReviewBlob.
			if c.Kind == db.ReviewLink {
				blob := db.Review{Kind: db.ReviewBlob, Digest: c.Digest}
				delete(suspects, blob.Encode())
			}
		}); err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(suspects)) {
			c, _ := db.ParseReview(name)
			would, err := a.collector.WouldCollect(ctx, c)
			if kv.IsDamage(err) { // A review decides once the damage is repaired.
				would, err = gc.Decision{}, nil
				if a.Repair {
					err = a.ScheduleReviews(ctx, a.records.Now(), c)
				}
			}
			if err != nil {
				return err
			}
			garbage[name] = would
			if would.Done == "" {
				delete(suspects, name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(suspects)) {
		found := garbage[name]
		a.report(check.Finding{Problem: "forgotten garbage", Path: found.Name, Detail: "unreferenced " + found.Kind + " that garbage collection would not find"}, func() error {
			c, _ := db.ParseReview(name)
			return a.ScheduleReviews(ctx, a.records.Now(), c)
		})
	}
	return nil
}

// eachScheduledReview calls f for every review that garbage collection has scheduled. It cannot
// miss a review that is rescheduled concurrently: it reads the schedule from the earliest hour to
// the latest, and a review only ever moves to a later hour.
func (a *analysis) eachScheduledReview(ctx context.Context, f func(c db.Review)) error {
	for hour, err := range a.collector.PendingHours(ctx) {
		if err != nil {
			return err
		}
		for shard := range db.ReviewShards {
			list := db.ReviewList(hour, shard)
			n, damaged, err := a.records.EachEntry(ctx, list, func(e format.ListEntry) {
				if c, ok := db.ParseReview(e.Name); ok && e.Type == format.ListAdd {
					f(c)
				}
			})
			a.recordDamage(list, damaged)
			if err == nil && a.Throttle != nil {
				err = a.Throttle(ctx, n)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
