package mirror

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// exhaustedPause is how long a registry is not asked when it has said that no pulls
	// are left. It does not say when the window began, so it is asked again before its
	// end: by then, some may be left.
	exhaustedPause = 5 * time.Minute
	// restLimit bounds how long a Retry-After counts.
	restLimit = time.Hour
	// maxConnections and maxDownloads bound what one registry can take of this one's
	// connections and of the memory for uploads: a download that is stuck holds 64 KiB.
	maxConnections = 600
	maxDownloads   = 500
)

// Limit is the rate limit of a registry for pulls.
type Limit struct {
	Registry         string // its name, or its host if this is a cache of it alone
	Total, Remaining int64
}

// request is a kind of request with its own rate limit.
type request int

const (
	// beginning is a request for a tag or a list, which starts a pull.
	beginning request = iota
	// continuing is a request for a manifest by digest. Docker Hub counts it as
	// part of the request for the index, so it is sent even without remaining
	// pulls.
	continuing
	// content is a request for a blob of a pull that was already counted.
	content
	requestKinds
)

func kindOf(path string) request {
	switch {
	case strings.Contains(path, "/blobs/"):
		return content
	case strings.Contains(path, ":"):
		return continuing
	}
	return beginning
}

// limits tracks the rate limits of a registry. The zero value is ready to use.
type limits struct {
	mu       sync.Mutex
	until    [requestKinds]time.Time // no requests before
	said     Limit
	saidTill time.Time // when the window has passed in which said was true
}

// wait returns how long to wait before a request of this kind.
func (l *limits) wait(kind request) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Until(l.until[kind])
}

// refused records the Retry-After of a refused request.
func (l *limits) refused(kind request, retryAfter string) {
	rest, ok := parseRetryAfter(retryAfter)
	if !ok {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	until := time.Now().Add(rest)
	l.until[kind] = until
	if kind != content {
		l.until[beginning], l.until[continuing] = until, until
	}
}

// note reads Docker Hub's headers with the remaining pulls. If there are none, it
// returns how long to wait.
func (l *limits) note(h http.Header) (rest time.Duration) {
	remaining, window, ok := parseLimit(h.Get("Ratelimit-Remaining"))
	if !ok {
		return 0
	}
	total, longer, _ := parseLimit(h.Get("Ratelimit-Limit"))
	if window = max(window, longer); window == 0 {
		window = exhaustedPause
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.said, l.saidTill = Limit{Total: total, Remaining: remaining}, time.Now().Add(window)
	if remaining > 0 {
		return 0
	}
	rest = min(window, exhaustedPause)
	l.until[beginning] = time.Now().Add(rest)
	return rest
}

// last returns the last known limit, unless it is outdated.
func (l *limits) last() (said Limit, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.said, time.Now().Before(l.saidTill)
}

// maxWindow bounds what a registry can say, and keeps the arithmetic from overflowing.
const maxWindow = 30 * 24 * time.Hour

// parseLimit parses "100;w=21600", which is 100 in six hours.
func parseLimit(s string) (n int64, window time.Duration, ok bool) {
	number, rest, _ := strings.Cut(s, ";")
	n, err := strconv.ParseInt(strings.TrimSpace(number), 10, 64)
	for parameter := range strings.SplitSeq(rest, ";") {
		if w, is := strings.CutPrefix(strings.TrimSpace(parameter), "w="); is {
			if seconds, err := strconv.ParseInt(w, 10, 64); err == nil && seconds > 0 {
				window = time.Duration(min(seconds, int64(maxWindow/time.Second))) * time.Second
			}
		}
	}
	return max(n, 0), window, err == nil
}

// parseRetryAfter parses a Retry-After header: seconds, or a date.
func parseRetryAfter(s string) (time.Duration, bool) {
	if seconds, err := strconv.ParseInt(s, 10, 64); err == nil && seconds >= 0 {
		return time.Duration(min(seconds, int64(restLimit/time.Second))) * time.Second, true
	}
	at, err := http.ParseTime(s)
	return min(time.Until(at), restLimit), err == nil
}

// limited returns the error for a request that is not sent because of a rate
// limit.
func (u *upstream) limited(wait time.Duration) *Error {
	seconds := int64((wait + time.Second - 1) / time.Second)
	return &Error{
		Upstream: u.url.Host, Status: http.StatusTooManyRequests, RetryAfter: strconv.FormatInt(seconds, 10),
		Err: errors.New("its rate limit is exhausted"),
	}
}

// busy returns the error for a download that waited too long for others.
func (u *upstream) busy(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return &Error{Upstream: u.url.Host, Status: http.StatusServiceUnavailable, RetryAfter: "5", Err: errors.New("too many concurrent downloads from it")}
}
