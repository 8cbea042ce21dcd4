package mirror

import (
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// minPause is the minimum time for which upstream requests about cached content are suppressed
// after such a request has failed.
const minPause = 10 * time.Second

// allKeys is a special key in upstream.backoffs. A backoff under this key suppresses upstream
// requests about all cached content.
const allKeys = ""

// upstream is the client for the upstream registry, together with the backoffs that suppress
// requests to it.
type upstream struct {
	*remote.Endpoint
	// backoffs has an entry for each cached tag, manifest, or list that upstream must not be asked
	// about for a while. Both failed and successful requests create an entry. Its value is true if
	// the request failed.
	backoffs expiring.Map[bool]
}

// backOff records the outcome of a request about the cached tag, manifest, or list that key
// identifies, and suppresses further requests about it for the given interval. failed is the
// request's error, or nil if it succeeded.
//
// After a failure, the interval is at least minPause. If upstream is unreachable or is
// rate-limiting requests, backOff also suppresses requests about all other cached content.
func (u *upstream) backOff(key string, interval time.Duration, failed *remote.Error) {
	if failed == nil {
		u.backoffs.Put(key, false, interval)
		return
	}
	u.backOffKey(key, interval)
	if failed.IsUnavailable() {
		u.backoffs.Put(allKeys, true, pauseAfter(failed))
	}
}

// backOffKey records a failed request, and suppresses further requests only about the cached tag,
// manifest, or list that key identifies.
func (u *upstream) backOffKey(key string, interval time.Duration) {
	u.backoffs.Put(key, true, max(interval, minPause))
}

// isBackingOff reports whether upstream must not be asked about the cached tag, manifest, or list
// that key identifies. failed gives the reason. It is true after a failure or during a rate limit,
// and false if a recent successful request makes another one unnecessary.
func (u *upstream) isBackingOff(key string) (active, failed bool) {
	failed, active = u.backoffs.Get(key)
	if active {
		return active, failed
	}
	_, active = u.backoffs.Get(allKeys)
	active = active || u.IsExhausted()
	return active, active
}

// errBackingOff means that a request was not sent because earlier requests have just failed.
var errBackingOff = errors.New("it is not contacted because recent requests have failed")

// pauseAfter returns how long to suppress upstream requests after the failure e: the time in its
// Retry-After header, but at least minPause.
func pauseAfter(e *remote.Error) time.Duration {
	rest, _ := remote.ParseRetryAfter(e.RetryAfter)
	return max(rest, minPause)
}
