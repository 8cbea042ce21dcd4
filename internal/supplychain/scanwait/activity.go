package scanwait

import (
	"context"
	"time"
)

const (
	// activityName names the tool state with the time of a recent request of a scanner.
	activityName = "scans:scanner"
	// activePeriod is how long a scanner counts as active. It exceeds the default limit of a scan.
	activePeriod  = 20 * time.Minute
	storeInterval = 5 * time.Minute
)

// isWithin also accepts a time in the near future, because the clocks of machines differ.
func isWithin(t time.Time, period time.Duration) bool { return time.Since(t).Abs() < period }

// ScannerAsked records that a scanner has asked for work.
func (q *Queue) ScannerAsked(ctx context.Context) {
	q.mu.Lock()
	q.lastAsked = time.Now()
	isStored := isWithin(q.lastStored, storeInterval)
	q.mu.Unlock()
	if isStored || q.opt.ReadOnly {
		return
	}
	stored, err := q.storeActivity(ctx)
	if err != nil {
		q.images.Logger().Debug("cannot store that a scanner is active; its next request will try again", "error", err)
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lastStored = stored
}

// storeActivity stores the current time, unless the stored one is recent. It returns the time that
// is stored afterward.
func (q *Queue) storeActivity(ctx context.Context) (time.Time, error) {
	old, err := q.images.ReadToolState(ctx, activityName)
	if err != nil {
		return time.Time{}, err
	}
	if stored := parseActivity(old.Content()); isWithin(stored, storeInterval) {
		return stored, nil
	}
	now := time.Now()
	_, err = q.images.ReplaceToolState(ctx, old, now.UTC().AppendFormat(nil, time.RFC3339Nano))
	return now, err
}

// parseActivity returns the zero time for missing or invalid content.
func parseActivity(content []byte) time.Time {
	t, _ := time.Parse(time.RFC3339Nano, string(content))
	return t
}

func (q *Queue) isScannerActive(ctx context.Context) bool {
	q.mu.Lock()
	lastAsked := q.lastAsked
	q.mu.Unlock()
	if isWithin(lastAsked, activePeriod) {
		return true
	}
	content, err := q.images.LoadToolState(ctx, activityName)
	return err == nil && isWithin(parseActivity(content), activePeriod)
}
