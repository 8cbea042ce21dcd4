package webhook

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

const (
	// defaultTimeout is the default time limit for one delivery. It is long enough for receivers
	// that act on an event before they respond.
	defaultTimeout = 10 * time.Second
	// maxRetryTime is how long an event is retried after an ambiguous status such as 500, which
	// does not say whether the event or the receiver is at fault. The event is then dropped.
	maxRetryTime = 5 * time.Minute
	// maxUnconfirmed is the number of attempts that may have deployed a team's event without
	// confirming it, after which a later event may take its place.
	maxUnconfirmed = 3
	// maxRetryAfter is the longest pause that a receiver can ask for.
	maxRetryAfter = 5 * time.Minute
)

// FlushTimeout limits how long a shutdown spends sending queued events. It is a variable so that
// tests can change it.
var FlushTimeout = 5 * time.Second

// endpoint sends the events of a queue to one webhook URL, in order.
type endpoint struct {
	config.Endpoint
	format eventFormat
	queue  *queue
	client *http.Client
	task   *task.Task
	wants  func(api.Event) bool // the additional filter of a team's webhook; otherwise nil
	// attempt sends an event once, and pause says how long to wait after failures in a row.
	attempt func(context.Context, queuedEvent) (response, error)
	pause   func(failures int) time.Duration

	lastAttempt time.Time // its end; only the sender uses it

	isFailing   atomic.Bool               // the last attempt to send an event has failed
	nextAttempt atomic.Pointer[time.Time] // nil except during a pause
	retryNow    chan struct{}             // ends a pause

	ctx   context.Context
	abort context.CancelFunc
	last  chan struct{} // closed by the method stop, when no more events will be queued
	done  chan struct{}
}

// response is what a receiver has answered. It is zero if no connection was made.
type response struct {
	status     int
	retryAfter time.Duration
	// isUnconfirmed means that the receiver may have acted on the event without accepting it.
	isUnconfirmed bool
}

func withDefaults(c config.Endpoint) config.Endpoint {
	if c.Timeout <= 0 {
		c.Timeout = defaultTimeout
	}
	if c.Threshold <= 0 {
		c.Threshold = 10
	}
	if c.Backoff <= 0 {
		c.Backoff = time.Second
	}
	return c
}

// newEndpoint leaves it to the caller to start the method run.
func newEndpoint(c config.Endpoint, q *queue, tasks *task.Runner) *endpoint {
	c = withDefaults(c)
	e := &endpoint{
		Endpoint: c, format: formatNamed(c.Format), queue: q, task: tasks.TaskFor("webhook", c.Name), client: &http.Client{Timeout: c.Timeout},
		retryNow: make(chan struct{}, 1), last: make(chan struct{}), done: make(chan struct{}),
	}
	e.client.CheckRedirect = e.checkRedirect
	e.pause = e.configuredPause
	e.attempt = e.send
	e.ctx, e.abort = context.WithCancel(context.Background())
	return e
}

// selects reports whether an event with one of its tags, or with "", passes all of the endpoint's
// filters.
func (e *endpoint) selects(event api.Event, tag string) bool {
	isIgnored := (e.Ignore.Untagged && tag == "") || slices.Contains(e.Ignore.MediaTypes, event.MediaType) || slices.Contains(e.IgnoredMediaTypes, event.MediaType)
	return !isIgnored && e.takes(event) && e.selectsTag(event, tag)
}

// takes reports whether an event passes the filters that depend on neither its tag nor its
// manifest.
func (e *endpoint) takes(event api.Event) bool {
	isIgnored := slices.Contains(e.Ignore.Actions, event.Action) || (e.format.isForPeople && isMinor(event))
	hasRepository := len(e.Repositories) == 0 || policy.Patterns(e.Repositories).Match(event.Repository)
	return !isIgnored && hasRepository && (e.wants == nil || e.wants(event))
}

// selectsTag reports whether an event passes the endpoint's tag patterns. Vulnerabilities always
// do, because they concern an image whatever its tags are.
func (e *endpoint) selectsTag(event api.Event, tag string) bool {
	if len(e.Tags) == 0 || event.Action == api.ActionVulnerability {
		return true
	}
	return tag != "" && images.AttachedTo(tag) == "" && policy.Patterns(e.Tags).Match(tag)
}

// run sends events until the queue is stopped and empty.
func (e *endpoint) run() {
	defer close(e.done)
	for e.ctx.Err() == nil {
		if event := e.queue.next(); event != nil {
			e.deliver(*event)
			continue
		}
		select {
		case <-e.queue.wake:
		case <-e.ctx.Done():
		case <-e.last:
			if e.queue.next() == nil {
				return
			}
		}
	}
}

// deliver sends the oldest event, and retries until the receiver accepts it, or until it is lost.
// If a shutdown or a reload interrupts it, the event stays in the queue.
func (e *endpoint) deliver(event queuedEvent) {
	refusedSince := time.Now()
	var unconfirmedSince time.Time
	var unconfirmedAttempts int
	for failures := 1; e.ctx.Err() == nil; failures++ {
		if e.format.isForPeople && sleep.For(e.ctx, chatInterval-time.Since(e.lastAttempt)) != nil {
			return
		}
		select {
		case <-e.retryNow: // It is meant for an earlier attempt.
		default:
		}
		if unconfirmedAttempts == 0 {
			unconfirmedSince = time.Now()
		}
		answer, err := e.attempt(e.ctx, event)
		e.lastAttempt = time.Now()
		e.task.Report(e.ctx, err)
		e.isFailing.Store(err != nil)
		if err == nil {
			e.queue.finishOldest()
			return
		}
		switch status, _ := errors.AsType[statusError](err); {
		case status == 0 || status.blamesReceiver():
			refusedSince = time.Now()
		case e.blamesEvent(status, &event) || time.Since(refusedSince) >= maxRetryTime:
			e.queue.loseAt(0, reason(fmt.Sprintf("the receiver answered %d %s", int(status), http.StatusText(int(status)))))
			return
		}
		if answer.isUnconfirmed {
			unconfirmedAttempts++
		}
		hasHadItsTurn := answer.isUnconfirmed && unconfirmedAttempts >= maxUnconfirmed && time.Since(unconfirmedSince) >= maxRetryTime
		if e.wait(max(e.pause(failures), answer.retryAfter), hasHadItsTurn && e.queue.Team != "") {
			e.queue.loseAt(0, unconfirmed)
			return
		}
	}
}

// wait pauses before the next attempt. If the event may yield, wait returns true as soon as a later
// event is in the queue.
func (e *endpoint) wait(pause time.Duration, mayYield bool) (yields bool) {
	e.nextAttempt.Store(new(time.Now().Add(pause)))
	defer e.nextAttempt.Store(nil)
	end := time.After(pause)
	var added <-chan struct{}
	if mayYield {
		added = e.queue.wake
	}
	for !mayYield || e.queue.length() == 1 {
		select {
		case <-added:
			continue
		case <-end:
		case <-e.retryNow:
		case <-e.ctx.Done():
		}
		return false
	}
	return true
}

func (e *endpoint) configuredPause(failures int) time.Duration {
	if failures < e.Threshold {
		return min(e.Backoff, 100*time.Millisecond<<min(failures, 6))
	}
	return e.Backoff
}

// timeoutError means that a receiver has not responded in time.
type timeoutError struct{ error }

// statusError is an error that holds the HTTP status with which a receiver has refused an event.
type statusError int

func (s statusError) Error() string {
	return fmt.Sprintf("the endpoint responds with %d %s", int(s), http.StatusText(int(s)))
}

// blamesReceiver reports whether the status means that the receiver is temporarily unable to accept
// any event.
func (s statusError) blamesReceiver() bool {
	return slices.Contains([]statusError{
		http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout,
	}, s)
}

// blamesEvent reports whether the status means that the receiver will never accept this event. That
// is assumed for all 4xx statuses except 401, 403, and 404, which also occur while a receiver is
// being deployed or its secret is being replaced. Many receivers answer a wrong signature or token
// with 400, but Argo CD Image Updater does so for every event that announces no tag.
//
// The result is also true for the temporary statuses 408 and 429, so check blamesReceiver first.
func (e *endpoint) blamesEvent(s statusError, event *queuedEvent) bool {
	hasCredentials := e.Secret != "" || len(e.Headers) > 0
	if s == http.StatusBadRequest && hasCredentials && event.announcesTag() {
		return false
	}
	return s/100 == 4 && s != http.StatusUnauthorized && s != http.StatusForbidden && s != http.StatusNotFound
}

// send posts an event once. Its errors may name the receiver's host, but never include the rest of
// the URL or the headers, which may hold a secret.
func (e *endpoint) send(ctx context.Context, event queuedEvent) (response, error) {
	var wasSent atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteRequest: func(info httptrace.WroteRequestInfo) { wasSent.Store(info.Err == nil) }})
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, e.URL, bytes.NewReader(event.body))
	if err != nil {
		return response{}, errors.New("the endpoint's url is invalid")
	}
	r.Header.Set("Content-Type", e.format.mediaType)
	for key, values := range e.Headers {
		r.Header[http.CanonicalHeaderKey(key)] = values
	}
	if key := e.Secret.Key(); key != nil {
		sign(r.Header, key, event.ID, event.body)
	}
	// Copy a configured Host header to r.Host, because net/http ignores it in r.Header.
	r.Host = cmp.Or(r.Header.Get("Host"), r.Host)
	resp, err := e.client.Do(r)
	if failed, ok := errors.AsType[*url.Error](err); ok { // Do returns no other type of error.
		if failed.Timeout() {
			err = fmt.Errorf("%s did not respond within %s; if the receiver is slow, raise the endpoint's timeout", r.URL.Host, e.Timeout)
			return response{isUnconfirmed: wasSent.Load()}, timeoutError{err}
		}
		return response{}, fmt.Errorf("cannot reach %s: %w", r.URL.Host, httperr.WithoutURL(err))
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10))
	answer := response{status: resp.StatusCode, isUnconfirmed: resp.StatusCode/100 == 3 || resp.StatusCode == http.StatusGatewayTimeout}
	answer.retryAfter, _ = httperr.RetryAfter(resp.Header.Get("Retry-After"), maxRetryAfter)
	if to, err := resp.Location(); resp.StatusCode/100 == 3 && err == nil {
		return answer, fmt.Errorf("the endpoint redirects to %s://%s with status %d, which would drop the event; configure the final URL", to.Scheme, to.Host, resp.StatusCode)
	}
	if resp.StatusCode/100 != 2 {
		return answer, statusError(resp.StatusCode)
	}
	return answer, nil
}

// checkRedirect follows only the redirects that preserve the request. After status 301, 302, or
// 303, an HTTP client would send a GET without the body, and the event would be lost (RFC 9110,
// 15.4).
func (e *endpoint) checkRedirect(next *http.Request, via []*http.Request) error {
	if next.Method != http.MethodPost || len(via) >= 10 {
		return http.ErrUseLastResponse
	}
	next.Header.Del("Referer") // The previous URL may contain a secret.
	configured := via[0].URL
	losesTLS := configured.Scheme == "https" && next.URL.Scheme != "https"
	leavesEndpoint := losesTLS || !strings.EqualFold(next.URL.Host, configured.Host)
	isPrivate := e.PrivateHeaders == nil || *e.PrivateHeaders
	if leavesEndpoint && isPrivate {
		e.removeHeaders(next)
	}
	return nil
}

// removeHeaders removes the configured headers from a redirected request. net/http removes only
// the standard credentials, such as Authorization.
func (e *endpoint) removeHeaders(next *http.Request) {
	for name := range e.Headers {
		if name := http.CanonicalHeaderKey(name); name != "Content-Type" && name != "Host" {
			next.Header.Del(name)
		}
	}
}

// stop closes the queue. No more events may follow.
func (e *endpoint) stop() { close(e.last) }

// end waits until a deadline for the queued events to be sent. It then stops sending.
func (e *endpoint) end(deadline time.Time) {
	select {
	case <-e.done:
	case <-time.After(time.Until(deadline)):
	}
	e.interrupt()
}

// interrupt stops sending at once. The event that was being sent stays in the queue.
func (e *endpoint) interrupt() {
	e.abort()
	<-e.done
}
