package remote

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
)

const (
	// exhaustedPause is the backoff after upstream reports that its rate limit allows no more
	// pulls. Upstream reports the length of the limit's window, but not its start, so pulls may be
	// allowed again at any time. The backoff is therefore much shorter than a whole window.
	exhaustedPause = 5 * time.Minute
	// maxRetryAfter is the longest pause that a Retry-After header can impose. Longer pauses are
	// shortened to this duration.
	maxRetryAfter = time.Hour
	// A request that is refused in a burst is repeated up to maxBurstRetries times, each after
	// burstPause.
	burstPause      = time.Second
	maxBurstRetries = 5
	// rangePause is how long downloads keep one connection after upstream was overloaded.
	rangePause = 10 * time.Minute
	// maxConnections limits the number of concurrent connections to one registry.
	maxConnections = 600
)

// Limit is a registry's rate limit for pulls.
type Limit struct {
	Registry         string // the registry's name; ReportedLimit leaves it empty for the caller to set
	Total, Remaining int64
}

// requestKind is a class of requests. A rate limit can pause each class separately.
type requestKind int

const (
	// tagRequest is a request for a manifest by tag, which starts a pull, or for a list. It is the
	// only kind that is paused when the registry reports that it allows no more pulls.
	tagRequest requestKind = iota
	// digestRequest is a request for a manifest by digest. It usually follows the request for an
	// index, and Docker Hub counts the two as one pull, so it is sent even if the rate limit allows
	// no more pulls.
	digestRequest
	// blobRequest is a request for a blob. It is sent even if the rate limit allows no more pulls,
	// because the registry has already counted the pull when it served the manifest.
	blobRequest
	requestKinds
)

func kindOf(path string) requestKind {
	switch {
	case strings.Contains(path, "/blobs/"):
		return blobRequest
	case strings.Contains(path, ":"):
		return digestRequest
	}
	return tagRequest
}

// limits tracks the rate limits of a registry. The zero value is ready to use.
type limits struct {
	// ignoreQuota, if true, allows requests for tags and lists even if the registry reports that
	// its quota of pulls is used up. The type Client sets this field, because it resolves tags with
	// HEAD requests, which Docker Hub does not count as pulls.
	ignoreQuota bool
	// burstRetries is how often a request is repeated if it is refused in a burst.
	burstRetries int

	mu sync.Mutex
	// until holds, for each kind of request, the time before which no such request is sent.
	until         [requestKinds]time.Time
	reported      Limit
	reportedUntil time.Time // when the rate limit that the registry last reported becomes outdated
	// exhaustedUntil is the time until which Endpoint.IsExhausted returns true. It is set when the
	// registry reports that its rate limit allows no more pulls.
	exhaustedUntil time.Time
	lastAdmitted   time.Time
	noRangesUntil  time.Time
	openRanges     map[*context.CancelFunc]struct{}
	lastRangeEnded time.Time
}

// beginRange returns the context of a range, which yieldRanges cancels. The caller must call end.
func (l *limits) beginRange(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.openRanges == nil {
		l.openRanges = make(map[*context.CancelFunc]struct{})
	}
	l.openRanges[&cancel] = struct{}{}
	return ctx, func() {
		cancel()
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.openRanges, &cancel)
		l.lastRangeEnded = time.Now()
	}
}

// yieldRanges reports whether a request may have failed because ranges have taken all connections
// that a proxy allows. If so, it cancels and pauses them.
func (l *limits) yieldRanges(err error) bool {
	refused, ok := errors.AsType[*Error](err)
	if !ok || refused.RetryAfter != "" {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	isBusy := refused.Status == http.StatusTooManyRequests || refused.Status == http.StatusServiceUnavailable
	hadRanges := len(l.openRanges) > 0 || time.Since(l.lastRangeEnded) < burstPause
	if !isBusy || !hadRanges {
		return false
	}
	l.noRangesUntil = time.Now().Add(rangePause)
	for cancel := range l.openRanges {
		(*cancel)()
	}
	return true
}

func (l *limits) pauseRanges() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noRangesUntil = time.Now().Add(rangePause)
}

// allowsRanges reports whether downloads may request parallel ranges.
func (l *limits) allowsRanges() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	return now.After(l.noRangesUntil) && now.After(l.until[blobRequest])
}

// admitted records that a request has passed the rate limit.
func (l *limits) admitted() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastAdmitted = time.Now()
}

// isBurst reports whether err is from a rate limit that will probably end within burstPause. Such
// limits rarely send Retry-After, but they keep admitting other requests.
func (l *limits) isBurst(err error) bool {
	refused, ok := errors.AsType[*Error](err)
	if !ok || !refused.IsLimit() {
		return false
	}
	requested, _ := ParseRetryAfter(refused.RetryAfter)
	l.mu.Lock()
	defer l.mu.Unlock()
	isAdmitting := time.Since(l.lastAdmitted) < 2*burstPause
	return isAdmitting && requested <= burstPause && time.Now().After(l.exhaustedUntil)
}

// wait returns how long to wait before a request of this kind.
func (l *limits) wait(kind requestKind) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Until(l.until[kind])
}

// refused pauses requests after a rate limit has refused a request of the given kind. retryAfter,
// the response's Retry-After header, gives the length of the pause. A refused blobRequest pauses
// only blob requests. Any other refused request pauses both tagRequest and digestRequest.
func (l *limits) refused(kind requestKind, retryAfter string) {
	pause, ok := ParseRetryAfter(retryAfter)
	if !ok {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	until := time.Now().Add(pause)
	l.until[kind] = until
	if kind != blobRequest {
		l.until[tagRequest], l.until[digestRequest] = until, until
	}
}

// observe records the rate limit that Docker Hub reports in the headers of a response. If no pulls
// remain, it pauses requests for tags and lists, unless ignoreQuota is set.
func (l *limits) observe(h http.Header) {
	remaining, window, ok := parseLimit(h.Get("Ratelimit-Remaining"))
	if !ok {
		return
	}
	total, longer, _ := parseLimit(h.Get("Ratelimit-Limit"))
	window = max(window, longer)
	if window == 0 {
		window = exhaustedPause
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reported, l.reportedUntil = Limit{Total: total, Remaining: remaining}, time.Now().Add(window)
	if remaining == 0 {
		l.exhaustedUntil = time.Now().Add(min(window, exhaustedPause))
		if !l.ignoreQuota {
			l.until[tagRequest] = l.exhaustedUntil
		}
	}
}

// ReportedLimit returns the rate limit that the registry reported last, unless that report is
// outdated.
func (u *Endpoint) ReportedLimit() (reported Limit, ok bool) {
	u.limits.mu.Lock()
	defer u.limits.mu.Unlock()
	return u.limits.reported, time.Now().Before(u.limits.reportedUntil)
}

// IsExhausted reports whether the registry has recently reported that it allows no more pulls.
func (u *Endpoint) IsExhausted() bool {
	u.limits.mu.Lock()
	defer u.limits.mu.Unlock()
	return time.Now().Before(u.limits.exhaustedUntil)
}

// ResetLimits ends all pauses that rate limits have caused.
func (u *Endpoint) ResetLimits() {
	u.limits.mu.Lock()
	defer u.limits.mu.Unlock()
	u.limits.until, u.limits.exhaustedUntil = [requestKinds]time.Time{}, time.Time{}
}

// maxWindow caps the rate limit window that upstream reports, to prevent overflows.
const maxWindow = 30 * 24 * time.Hour

// parseLimit parses a rate limit header such as "100;w=21600", which means 100 pulls in six hours.
func parseLimit(s string) (n int64, window time.Duration, ok bool) {
	number, pause, _ := strings.Cut(s, ";")
	n, err := strconv.ParseInt(strings.TrimSpace(number), 10, 64)
	for parameter := range strings.SplitSeq(pause, ";") {
		if w, is := strings.CutPrefix(strings.TrimSpace(parameter), "w="); is {
			if seconds, err := strconv.ParseInt(w, 10, 64); err == nil && seconds > 0 {
				window = time.Duration(min(seconds, int64(maxWindow/time.Second))) * time.Second
			}
		}
	}
	return max(n, 0), window, err == nil
}

// ParseRetryAfter returns the pause that a Retry-After header asks for, up to maxRetryAfter.
func ParseRetryAfter(s string) (time.Duration, bool) { return httperr.RetryAfter(s, maxRetryAfter) }

// limited returns the error for a request that is not sent because of a rate limit.
func (u *Endpoint) limited(wait time.Duration) *Error {
	seconds := int64((wait + time.Second - 1) / time.Second)
	return &Error{
		Upstream: u.URL.Host, Status: http.StatusTooManyRequests, RetryAfter: strconv.FormatInt(seconds, 10),
		Err: errors.New("its rate limit is exhausted"),
	}
}
