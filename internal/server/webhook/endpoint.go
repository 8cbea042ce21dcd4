package webhook

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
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
	// maxQueued limits the total size of the encoded events in one endpoint's queue, in bytes.
	maxQueued = 8 << 20
	// defaultTimeout is the default time limit for one delivery. It is long enough for receivers
	// that act on an event before they respond.
	defaultTimeout = 10 * time.Second
	// maxRetryTime is how long an event is retried after an ambiguous status such as 500, which
	// does not say whether the event or the receiver is at fault. The event is then dropped.
	maxRetryTime = 5 * time.Minute
)

// FlushTimeout limits how long a shutdown spends sending queued events. It is a variable so that
// tests can change it.
var FlushTimeout = 5 * time.Second

// endpoint queues the events for one webhook URL, and sends them in order.
type endpoint struct {
	config.Endpoint
	format eventFormat
	log    *slog.Logger
	client *http.Client
	task   *task.Task
	onLoss func() // called for each lost event
	// attempt sends an event once, and pause says how long to wait after failures in a row.
	attempt func(context.Context, queuedEvent) error
	pause   func(failures int) time.Duration
	// sharedBytes is the size of all queues that share a limit with this one.
	sharedBytes *atomic.Int64

	isFailing atomic.Bool // the last attempt to send an event has failed

	mu      sync.Mutex
	waiting []queuedEvent // oldest first
	bytes   int
	lost    int       // the number of events lost since the last log message
	logged  time.Time // when lost events were last logged

	wake  chan struct{} // wakes the method run after an event was queued
	ctx   context.Context
	abort context.CancelFunc
	last  chan struct{} // closed by the method stop, when no more events will be queued
	done  chan struct{}
}

type queuedEvent struct {
	id    string
	body  []byte
	since time.Time

	action, repository, tag string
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

func newEndpoint(c config.Endpoint, tasks *task.Runner, log *slog.Logger, onLoss func()) *endpoint {
	e := newIdleEndpoint(c, tasks, log, onLoss)
	go e.run()
	return e
}

// newIdleEndpoint leaves it to the caller to start the method run.
func newIdleEndpoint(c config.Endpoint, tasks *task.Runner, log *slog.Logger, onLoss func()) *endpoint {
	c = withDefaults(c)
	e := &endpoint{
		Endpoint: c, format: formatNamed(c.Format), log: log.With("endpoint", c.Name), task: tasks.TaskFor("webhook", c.Name),
		client: &http.Client{Timeout: c.Timeout}, onLoss: onLoss, sharedBytes: new(atomic.Int64),
		wake: make(chan struct{}, 1), last: make(chan struct{}), done: make(chan struct{}),
	}
	e.client.CheckRedirect = e.checkRedirect
	e.pause = e.configuredPause
	e.attempt = func(ctx context.Context, event queuedEvent) error {
		_, err := e.send(ctx, event)
		return err
	}
	e.ctx, e.abort = context.WithCancel(context.Background())
	return e
}

// selects reports whether an event passes the endpoint's filters.
func (e *endpoint) selects(event *event) bool {
	target := &event.Target
	ignored := slices.Contains(e.Ignore.Actions, event.Action) || e.Ignore.Untagged && target.Tag == "" ||
		slices.Contains(e.Ignore.MediaTypes, target.MediaType) || slices.Contains(e.IgnoredMediaTypes, target.MediaType)
	hasRepository := len(e.Repositories) == 0 || policy.Patterns(e.Repositories).Match(target.Repository)
	return !ignored && hasRepository && e.selectsTag(event)
}

// selectsTag reports whether an event passes the endpoint's tag patterns. Vulnerabilities always
// do, because they concern an image whatever its tags are.
func (e *endpoint) selectsTag(event *event) bool {
	if len(e.Tags) == 0 || event.Action == api.ActionVulnerability {
		return true
	}
	tag := event.Target.Tag
	return tag != "" && images.AttachedTo(tag) == "" && policy.Patterns(e.Tags).Match(tag)
}

// queue adds an event to the queue, unless the endpoint is configured to ignore the event. If the
// queue is full, the event is dropped, and the loss is counted and logged.
func (e *endpoint) queue(event *event) {
	if !e.selects(event) {
		return
	}
	encoded, err := e.encode(event)
	if err != nil {
		e.log.Error("cannot encode an event", "error", err)
		return
	}
	e.enqueue(encoded)
}

func (e *endpoint) encode(event *event) (queuedEvent, error) {
	body, err := e.format.encode(event)
	return queuedEvent{id: event.ID, body: body, since: time.Now(), action: event.Action, repository: event.Target.Repository, tag: event.Target.Tag}, err
}

func (e *endpoint) enqueue(event queuedEvent) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.bytes+len(event.body) > maxQueued {
		e.lost++
		e.onLoss()
		if now := time.Now(); now.Sub(e.logged) > time.Minute {
			e.log.Error("events are lost: the notification endpoint does not accept them, and the queue is full", "lost", e.lost)
			e.lost, e.logged = 0, now
		}
		return
	}
	e.waiting = append(e.waiting, event)
	e.bytes += len(event.body)
	e.sharedBytes.Add(int64(len(event.body)))
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// next returns the oldest event in the queue, or nil if the queue is empty.
func (e *endpoint) next() *queuedEvent {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.waiting) == 0 {
		return nil
	}
	return new(e.waiting[0])
}

// removeOldest removes the oldest event from the queue. The queue must not be empty.
func (e *endpoint) removeOldest() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.removeFirst()
}

// removeFirst is like removeOldest, for a caller that holds e.mu.
func (e *endpoint) removeFirst() {
	e.bytes -= len(e.waiting[0].body)
	e.sharedBytes.Add(-int64(len(e.waiting[0].body)))
	e.waiting[0] = queuedEvent{} // releases the memory
	e.waiting = e.waiting[1:]
}

func (e *endpoint) queueLength() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.waiting)
}

// run sends events until the queue is stopped and empty.
func (e *endpoint) run() {
	defer close(e.done)
	for {
		event := e.next()
		if event == nil {
			select {
			case <-e.wake:
				continue
			case <-e.last:
				if e.next() == nil {
					return
				}
				continue
			case <-e.ctx.Done():
				return
			}
		}
		if !e.deliver(*event) {
			return
		}
		e.removeOldest()
	}
}

// deliver sends an event, and retries until the receiver accepts it. It drops the event if the
// receiver rejects it permanently (see statusError.blamesEvent), or keeps answering with an
// ambiguous status such as 500 for maxRetryTime. It returns false if a shutdown interrupts it.
func (e *endpoint) deliver(event queuedEvent) (finished bool) {
	refusedSince := time.Now()
	for failures := 1; ; failures++ {
		err := e.attempt(e.ctx, event)
		e.task.Report(e.ctx, err)
		e.isFailing.Store(err != nil)
		if err == nil {
			return true
		}
		switch status, _ := errors.AsType[statusError](err); {
		case status == 0 || status.blamesReceiver():
			refusedSince = time.Now()
		case status.blamesEvent() || time.Since(refusedSince) >= maxRetryTime:
			e.onLoss()
			e.log.Error("dropped an event that the endpoint rejects", "error", err, "event", string(event.body))
			return true
		}
		if sleep.For(e.ctx, e.pause(failures)) != nil {
			return false
		}
	}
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
// being deployed or its secret is being replaced.
//
// The result is also true for the temporary statuses 408 and 429, so check blamesReceiver first.
func (s statusError) blamesEvent() bool {
	return s/100 == 4 && s != http.StatusUnauthorized && s != http.StatusForbidden && s != http.StatusNotFound
}

// send posts an event once, and returns the response's status, or 0. Its errors may name the
// receiver's host, but never include the rest of the URL or the headers, which may hold a secret.
func (e *endpoint) send(ctx context.Context, event queuedEvent) (status int, _ error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, e.URL, bytes.NewReader(event.body))
	if err != nil {
		return 0, errors.New("the endpoint's url is invalid")
	}
	r.Header.Set("Content-Type", e.format.mediaType)
	for key, values := range e.Headers {
		r.Header[http.CanonicalHeaderKey(key)] = values
	}
	if key := e.Secret.Key(); key != nil {
		sign(r.Header, key, event.id, event.body)
	}
	// Copy a configured Host header to r.Host, because net/http ignores it in r.Header.
	r.Host = cmp.Or(r.Header.Get("Host"), r.Host)
	resp, err := e.client.Do(r)
	if failed, ok := errors.AsType[*url.Error](err); ok { // Do returns no other type of error.
		if failed.Timeout() {
			return 0, timeoutError{fmt.Errorf("%s did not respond within %s; if the receiver is slow, raise the endpoint's timeout", r.URL.Host, e.Timeout)}
		}
		return 0, fmt.Errorf("cannot reach %s: %w", r.URL.Host, httperr.WithoutURL(err))
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10))
	if to, err := resp.Location(); resp.StatusCode/100 == 3 && err == nil {
		return resp.StatusCode, fmt.Errorf("the endpoint redirects to %s://%s with status %d, which would drop the event; configure the final URL", to.Scheme, to.Host, resp.StatusCode)
	}
	if resp.StatusCode/100 != 2 {
		return resp.StatusCode, statusError(resp.StatusCode)
	}
	return resp.StatusCode, nil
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

// end waits until a deadline for the queued events to be sent. It then stops sending, and logs the
// events that remain unsent.
func (e *endpoint) end(deadline time.Time) {
	select {
	case <-e.done:
	case <-time.After(time.Until(deadline)):
	}
	e.interrupt()
	e.logUnsent()
}

// interrupt stops sending at once. The event that was being sent stays in the queue.
func (e *endpoint) interrupt() {
	e.abort()
	<-e.done
}

func (e *endpoint) logUnsent() {
	for _, unsent := range e.waiting {
		e.log.Warn("unsent event", "event", string(unsent.body))
	}
	if n := len(e.waiting); n > 0 {
		e.log.Warn("events were not sent before the shutdown or the reload", "events", n, "error", errors.New("the endpoint does not accept events"))
	}
}
