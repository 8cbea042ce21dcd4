package integrity

import (
	"context"
	"maps"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Garbage is only found through scheduled checks. If one was lost, its subject
// would stay forever.

// maxSuspects limits the suspects held in memory.
const maxSuspects = 50_000

// suspect adds a check that should be scheduled.
func (a *audit) suspect(ctx context.Context, c db.Review) error {
	a.mu.Lock()
	a.suspects[c.Encode()] = true
	full := len(a.suspects) >= maxSuspects
	a.mu.Unlock()
	if full {
		return a.checkSuspects(ctx)
	}
	return nil
}

// checkSuspects schedules those checks of the suspects that are missing, and would remove
// something now: nothing else ever will.
func (a *audit) checkSuspects(ctx context.Context) error {
	a.mu.Lock()
	suspects := a.suspects
	a.suspects = make(map[string]bool)
	a.mu.Unlock()
	garbage := make(map[string]gc.Decision)
	// A check is scheduled before its subject becomes garbage, but maybe in a list that was read
	// a moment ago. So the lists are read once more if something seems to be forgotten.
	for range 2 {
		if len(suspects) == 0 {
			return nil
		}
		if err := a.eachScheduledReview(ctx, func(c db.Review) {
			c.Content = format.ContentID{}
			delete(suspects, c.Encode())
			if c.Kind == db.ReviewLink { // includes the blob
				blob := db.Review{Kind: db.ReviewBlob, Digest: c.Digest}
				delete(suspects, blob.Encode())
			}
		}); err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(suspects)) {
			c, _ := db.ParseReview(name)
			would, err := a.collector.WouldCollect(ctx, c)
			if err != nil {
				return err
			}
			if garbage[name] = would; would.Done == "" {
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

// eachScheduledReview calls f for every scheduled check. Checks move to later
// hours only, so none is missed.
func (a *audit) eachScheduledReview(ctx context.Context, f func(c db.Review)) error {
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
