package remote

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"
)

// requestFunc sends one request for a blob.
type requestFunc func(context.Context) (*http.Response, error)

// requestBlob sends a request, and sends it once more if its headers are overdue. A lost request
// looks like a slow one, so the first request stays open until either has succeeded.
func (u *Endpoint) requestBlob(ctx context.Context, send requestFunc) (*body, error) {
	first := u.startAttempt(ctx, send, false)
	select {
	case <-first.done:
		return first.body, first.err
	case <-first.overdue:
	}
	second := u.startAttempt(ctx, send, true)
	select {
	case <-second.done:
	case <-first.done:
		if !first.hasFailedTemporarily() {
			second.abandon()
			return first.body, first.err
		}
		<-second.done
	}
	if second.err == nil {
		first.abandon()
		return second.body, nil
	}
	<-first.done
	return first.body, first.err
}

// attempt is one request for a blob.
type attempt struct {
	stop context.CancelCauseFunc
	// overdue is closed if upstream answers heartbeats, but not the request, for headerTimeout.
	overdue chan struct{}
	done    chan struct{} // closed once body and err are valid
	body    *body
	err     error
}

func (u *Endpoint) startAttempt(ctx context.Context, send requestFunc, isRepeat bool) *attempt {
	ctx, stop := context.WithCancelCause(ctx)
	a := &attempt{stop: stop, overdue: make(chan struct{}), done: make(chan struct{})}
	wait := &headerWait{
		// Limit the time until the blob starts to arrive. The transport's own timeouts do not cover
		// reading the body of an error response or of a token server's response.
		timeout:     time.AfterFunc(u.openTimeout, func() { stop(errNoResponse) }),
		markOverdue: sync.OnceFunc(func() { close(a.overdue) }),
		isRepeat:    isRepeat,
	}
	go func() {
		defer close(a.done)
		sent := time.Now()
		resp, err := send(withExtension(ctx, wait)) //nolint:bodyclose // body.Close closes it.
		wait.timeout.Stop()
		if err == nil {
			a.body = u.newBody(ctx, stop, resp)
			return
		}
		a.err = err
		if errors.Is(context.Cause(ctx), errNoResponse) {
			a.err = u.NoResponse(sent)
		}
		stop(a.err)
	}()
	return a
}

// hasFailedTemporarily reports whether a finished attempt has met a failure such as a proxy's 504.
// Its own timeout does not count, because that limits the whole wait.
func (a *attempt) hasFailedTemporarily() bool {
	failed, isFailure := errors.AsType[*Error](a.err)
	return isFailure && failed.IsTransient() && !errors.Is(failed, errNoResponse)
}

// abandon ends the attempt, and closes its response if it has one.
func (a *attempt) abandon() {
	a.stop(context.Canceled)
	<-a.done
	if a.body != nil {
		a.body.Close()
	}
}
