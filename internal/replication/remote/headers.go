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

// headerWait is the wait for the response to one request for a blob.
type headerWait struct {
	timeout     *time.Timer // cancels the request
	markOverdue func()      // see attempt.overdue
	isRepeat    bool        // the request repeats an overdue one, which is still open
}

type headerWaitKey struct{}

// withExtension lets heartbeats extend a wait.
func withExtension(ctx context.Context, wait *headerWait) context.Context {
	return context.WithValue(ctx, headerWaitKey{}, wait)
}

// withoutExtension undoes withExtension.
func withoutExtension(ctx context.Context) context.Context {
	return context.WithValue(ctx, headerWaitKey{}, nil)
}

// isRepeat reports whether ctx belongs to the repetition of an overdue request.
func isRepeat(ctx context.Context) bool {
	wait, isExtensible := ctx.Value(headerWaitKey{}).(*headerWait)
	return isExtensible && wait.isRepeat
}

// roundTrip sends a request. It waits for the headers of a blob for as long as upstream answers
// heartbeats, because Distribution's proxy stores a whole layer before it responds.
func (u *Endpoint) roundTrip(t *splitTransport, r *http.Request) (*http.Response, error) {
	wait, isExtensible := r.Context().Value(headerWaitKey{}).(*headerWait)
	if !isExtensible || !isBlobPath(r.URL.Path) || u.isRedirected(r) {
		return t.RoundTrip(r)
	}
	wait.timeout.Reset(t.ResponseHeaderTimeout)
	sent := time.Now()
	ctx, stop := context.WithCancel(r.Context())
	var heartbeats sync.WaitGroup
	heartbeats.Go(func() {
		for sleep.For(ctx, heartbeatInterval) == nil {
			if !u.answersHeartbeat(ctx) {
				continue
			}
			waited := time.Since(sent)
			wait.timeout.Reset(min(t.ResponseHeaderTimeout, MaxHeaderWait-waited))
			if waited >= headerTimeout {
				wait.markOverdue()
			}
		}
	})
	resp, err := t.untimed().RoundTrip(r)
	stop()
	heartbeats.Wait()
	wait.timeout.Reset(u.openTimeout)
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
