package httperr

import (
	"net/http"
	"strconv"
	"time"
)

// RetryAfter returns the pause that a Retry-After header asks for, in seconds or as a date, but at
// most limit. It returns 0 and false if the header is missing or invalid.
func RetryAfter(header string, limit time.Duration) (time.Duration, bool) {
	if seconds, err := strconv.ParseUint(header, 10, 64); err == nil {
		return time.Duration(min(seconds, uint64(limit/time.Second))) * time.Second, true
	}
	at, err := http.ParseTime(header)
	return min(max(time.Until(at), 0), limit), err == nil
}
