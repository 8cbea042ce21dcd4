package remote

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

const (
	// heartbeatInterval is the time between two heartbeats to one upstream.
	heartbeatInterval = headerTimeout / 2
	// MaxHeaderWait is how long heartbeats extend the wait for a blob's headers.
	MaxHeaderWait = 10 * time.Minute
)

var errNoResponse = fmt.Errorf("timeout awaiting its response: %w", context.DeadlineExceeded)

type openingKey struct{}

// withExtension lets heartbeats postpone the timer that cancels a request for a blob.
func withExtension(ctx context.Context, opening *time.Timer) context.Context {
	return context.WithValue(ctx, openingKey{}, opening)
}

// withoutExtension undoes withExtension.
func withoutExtension(ctx context.Context) context.Context {
	return context.WithValue(ctx, openingKey{}, nil)
}

// roundTrip sends a request. It waits for the headers of a blob for as long as upstream answers
// heartbeats, because Distribution's proxy stores a whole layer before it responds.
func (u *Endpoint) roundTrip(t *splitTransport, r *http.Request) (*http.Response, error) {
	opening, isExtensible := r.Context().Value(openingKey{}).(*time.Timer)
	if !isExtensible || !isBlobPath(r.URL.Path) || u.isRedirected(r) {
		return t.RoundTrip(r)
	}
	opening.Reset(t.ResponseHeaderTimeout)
	deadline := time.Now().Add(MaxHeaderWait)
	ctx, stop := context.WithCancel(r.Context())
	var heartbeats sync.WaitGroup
	heartbeats.Go(func() {
		for sleep.For(ctx, heartbeatInterval) == nil {
			if u.answersHeartbeat(ctx) {
				opening.Reset(min(t.ResponseHeaderTimeout, time.Until(deadline)))
			}
		}
	})
	resp, err := t.untimed().RoundTrip(r)
	stop()
	heartbeats.Wait()
	opening.Reset(u.openTimeout)
	return resp, err
}

// heartbeat is the last heartbeat, whose result all waiting requests share.
type heartbeat struct {
	lock       ctxlock.Mutex // guards sent and isAnswered
	sent       time.Time
	isAnswered bool

	lastAnswer atomic.Int64 // Unix time in ns
}

// answersHeartbeat returns the result of a recent heartbeat, or sends one.
func (u *Endpoint) answersHeartbeat(ctx context.Context) bool {
	h := &u.heartbeat
	if h.lock.LockContext(ctx) != nil {
		return false
	}
	defer h.lock.Unlock()
	if time.Since(h.sent) < heartbeatInterval {
		return h.isAnswered
	}
	sent := time.Now()
	isAnswered := !u.isDown(ctx)
	if ctx.Err() != nil {
		return false // The caller's wait has ended, which says nothing about upstream.
	}
	h.sent = sent
	h.isAnswered = isAnswered
	if isAnswered {
		h.lastAnswer.Store(time.Now().UnixNano())
	}
	return isAnswered
}

// isDown reports whether a request for the root of the registry's API fails. That distinguishes an
// outage from the failure of a single request.
func (u *Endpoint) isDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.URL.JoinPath("v2/").String(), nil)
	if err != nil {
		return true
	}
	resp, err := u.http.Do(req)
	if err != nil {
		return true
	}
	resp.Body.Close()
	return resp.StatusCode >= http.StatusInternalServerError
}
