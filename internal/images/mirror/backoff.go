package mirror

import (
	"errors"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/images/remote"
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
	// backoffs holds the keys of the cached tags, manifests, and lists that upstream must not be
	// asked about for a while. A value is true if the last request failed, and false if it
	// succeeded.
	backoffs expiring.Map[bool]
}

// backOff suppresses upstream requests about a cached tag, manifest, or list for the given
// interval. key identifies that content, and failed is the error of the last request, or nil if the
// request succeeded. After a failure, the interval is at least minPause. If upstream is unreachable
// or is rate-limiting requests, backOff also suppresses requests about all other cached content.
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

// isBackingOff reports whether upstream requests about the cached tag, manifest, or list that key
// identifies are suppressed. The result failed is true if the reason is a failure, rather than a
// recent successful request.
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
