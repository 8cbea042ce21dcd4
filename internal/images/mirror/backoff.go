package mirror

import (
	"context"
	"time"
)

// minPause is the minimum time between requests about cached content after a
// failure.
const minPause = 10 * time.Second

// allKeys is the key of backOff for all cached content.
const allKeys = ""

// backOff prevents requests about a cached item for an interval and, after a
// failure, for at least minPause. If the registry is unavailable or rate-limits
// requests, this applies to all cached content.
func (u *upstream) backOff(key string, interval time.Duration, failed *Error) {
	if failed == nil {
		u.resting.put(key, false, interval)
		return
	}
	u.backOffKey(key, interval)
	if failed.isUnavailable() {
		u.resting.put(allKeys, true, failed.rest())
	}
}

// backOffKey records a failure that concerns only one cached item.
func (u *upstream) backOffKey(key string, interval time.Duration) {
	u.resting.put(key, true, max(interval, minPause))
}

// isBackingOff reports whether a request should be avoided now, and whether the
// last one has failed.
func (u *upstream) isBackingOff(key string) (rests, failed bool) {
	if failed, rests = u.resting.get(key); rests {
		return rests, failed
	}
	_, rests = u.resting.get(allKeys)
	return rests, rests
}

// noResponse returns the error for a request without a timely response.
func (u *upstream) noResponse(since time.Time, limit time.Duration) *Error {
	e := u.failed(context.DeadlineExceeded)
	e.unreachable = u.heard.Load() < since.UnixNano()
	return e
}
