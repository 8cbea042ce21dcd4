package webhook

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"path"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/distribution/distribution/v3/notifications"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

const (
	// maxQueuedOfTeams limits the total size of the queues of all teams, in bytes. Each webhook's
	// oldest event, which is being sent, can exceed it.
	maxQueuedOfTeams = 32 << 20
	// maxTeamBackoff is the longest pause between two attempts to reach a team's receiver.
	maxTeamBackoff = 5 * time.Minute
	// keptDeliveries is the number of attempts that Deliveries returns.
	keptDeliveries = 20
)

// ActionTest is the action of the event that Test sends.
const ActionTest = "test"

// errStopped keeps an event in the queue of a webhook that may currently send nothing.
var errStopped = errors.New("the webhook is stopped")

// TeamHook is a webhook that a team has added. Its receiver is not trusted, so it gets no redirect
// followed, and nothing but the status of its responses is kept.
type TeamHook struct {
	ID        string // a webhook never changes
	Namespace string
	config.Endpoint
	Actions []string
	// MaySend is called before each attempt.
	MaySend func() bool
}

// Delivery is an attempt to send an event to a team's webhook. It holds no secret.
type Delivery struct {
	Time                    time.Time
	Webhook                 string
	Action, Repository, Tag string
	Accepted                bool
	Outcome                 string // the HTTP status, or why there is none
}

// teamEndpoint is a running TeamHook.
type teamEndpoint struct {
	*endpoint
	hook    TeamHook
	testing ctxlock.Mutex
	dropped atomic.Int64

	recording  sync.Mutex
	deliveries []Delivery // oldest first
}

// teamEndpoints holds the webhooks of all teams. Notifier.mu guards its maps.
type teamEndpoints struct {
	byID        map[string]*teamEndpoint
	byNamespace map[string][]*teamEndpoint
	transport   http.RoundTripper

	bytes    atomic.Int64 // of all queues
	trimming sync.Mutex
}

// newTeamTransport limits what a receiver can make the registry hold.
func newTeamTransport() *http.Transport {
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: defaultTimeout}).DialContext, TLSHandshakeTimeout: defaultTimeout,
		MaxIdleConns: 100, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 16 << 10, DisableCompression: true,
	}
}

// SetTeamHooks replaces the webhooks of teams. Those that remain keep their queues.
func (n *Notifier) SetTeamHooks(hooks []TeamHook) {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := &n.teams
	previous := all.byID
	all.byID = make(map[string]*teamEndpoint)
	all.byNamespace = make(map[string][]*teamEndpoint)
	for _, hook := range hooks {
		e := previous[hook.ID]
		delete(previous, hook.ID)
		if e == nil {
			e = all.start(hook)
		}
		all.byID[hook.ID] = e
		all.byNamespace[hook.Namespace] = append(all.byNamespace[hook.Namespace], e)
	}
	for _, removed := range previous {
		removed.interrupt()
		all.bytes.Add(-int64(removed.bytes))
	}
}

func (all *teamEndpoints) start(hook TeamHook) *teamEndpoint {
	e := &teamEndpoint{hook: hook, testing: ctxlock.New()}
	// Failures concern only the team, so they reach neither the log nor the registry's tasks.
	e.endpoint = newIdleEndpoint(hook.Endpoint, task.NewRunner(nil), slog.New(slog.DiscardHandler), func() { e.dropped.Add(1) })
	e.client.Transport = all.transport
	e.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	e.sharedBytes = &all.bytes
	e.pause = func(failures int) time.Duration { return min(maxTeamBackoff, time.Second<<min(failures-1, 10)) }
	e.attempt = func(ctx context.Context, event queuedEvent) error {
		_, err := e.sendAndRecord(ctx, event)
		return err
	}
	go e.run()
	return e
}

// mayWant reports whether an event is of a kind that teams get. The source of a followed repository
// has already sent its changes.
func (all *teamEndpoints) mayWant(e api.Event) bool {
	return len(all.byID) > 0 && !e.Blob && e.Action != api.ActionPull && !images.IsFollowActor(e.User)
}

// queue offers an event to the webhooks of the team that owns its repository.
func (all *teamEndpoints) queue(e event) {
	e.Request = notifications.RequestRecord{} // It has the client's address.
	for name := e.Target.Repository; name != path.Dir(name); name = path.Dir(name) {
		for _, to := range all.byNamespace[name] {
			if slices.Contains(to.hook.Actions, e.Action) && to.hook.MaySend() {
				to.queue(&e)
			}
		}
	}
	if all.bytes.Load() > maxQueuedOfTeams {
		all.trim()
	}
}

// trim drops events from the longest queues. It frees more than it must, so that few pushes pay
// for the search.
func (all *teamEndpoints) trim() {
	all.trimming.Lock()
	defer all.trimming.Unlock()
	if all.bytes.Load() <= maxQueuedOfTeams {
		return
	}
	type queue struct {
		*teamEndpoint
		length int
	}
	var queues []queue
	for _, e := range all.byID {
		queues = append(queues, queue{e, e.queueLength()})
	}
	slices.SortFunc(queues, func(a, b queue) int { return cmp.Compare(b.length, a.length) })
	for length := queues[0].length; length > 1; length-- {
		for _, q := range queues {
			if all.bytes.Load() <= maxQueuedOfTeams/100*99 {
				return
			}
			if q.length < length {
				break
			}
			q.dropOldestWaiting()
		}
	}
}

// dropOldestWaiting drops the event after the one that is being sent, if there is one.
func (e *teamEndpoint) dropOldestWaiting() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.waiting) > 1 {
		e.waiting[0], e.waiting[1] = e.waiting[1], e.waiting[0]
		e.removeFirst()
		e.onLoss()
	}
}

func (e *teamEndpoint) sendAndRecord(ctx context.Context, event queuedEvent) (Delivery, error) {
	status, err := 0, errStopped
	if e.hook.MaySend() {
		status, err = e.send(ctx, event)
	}
	d := Delivery{
		Time: time.Now(), Webhook: e.Name, Action: event.action, Repository: event.repository, Tag: event.tag,
		Accepted: err == nil, Outcome: outcomeOf(status, err),
	}
	e.recording.Lock()
	defer e.recording.Unlock()
	e.deliveries = append(e.deliveries[max(0, len(e.deliveries)+1-keptDeliveries):], d)
	return d, err
}

// outcomeOf uses only fixed texts, because the errors of net/http can quote the response.
func outcomeOf(status int, err error) string {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, isTimeout := errors.AsType[timeoutError](err)
	switch {
	case status/100 == 3:
		return strconv.Itoa(status) + " (redirects are not followed)"
	case status != 0:
		return strconv.Itoa(status) + " " + http.StatusText(status)
	case errors.Is(err, errStopped):
		return "not sent, because the webhook is stopped"
	case isUntrusted:
		return "the receiver's certificate is not trusted"
	case isTimeout:
		return "no response in time"
	}
	return "no connection, or no valid response"
}

func (n *Notifier) teamEndpoint(id string) *teamEndpoint {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.teams.byID[id]
}

// Test sends one event to a team's webhook, ahead of its queue and without retries. It returns
// false if the webhook is not running, or if the request ends during an earlier test.
func (n *Notifier) Test(r *http.Request, id, user string) (_ Delivery, wasSent bool) {
	e := n.teamEndpoint(id)
	if e == nil {
		return Delivery{}, false
	}
	if err := e.testing.LockContext(r.Context()); err != nil {
		return Delivery{}, false
	}
	defer e.testing.Unlock()
	test := event{registry: api.PublicOrigin(r, n.public)}
	test.ID = uuid.NewV4().String()
	test.Timestamp = time.Now()
	test.Action = ActionTest
	test.Source = n.source
	test.Actor.Name = user
	test.Target.Repository = e.hook.Namespace
	encoded, err := e.encode(&test)
	if err != nil {
		return Delivery{}, false
	}
	d, _ := e.sendAndRecord(r.Context(), encoded) // The delivery describes the error.
	return d, true
}

// Backlog returns the number of events that wait for a team's webhook, and of those that it has
// lost since it started.
func (n *Notifier) Backlog(id string) (waiting, lost int) {
	e := n.teamEndpoint(id)
	if e == nil {
		return 0, 0
	}
	return e.queueLength(), int(e.dropped.Load())
}

// Deliveries returns the latest attempts of the webhooks in a namespace, newest first.
func (n *Notifier) Deliveries(namespace string) (list []Delivery) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	for _, e := range n.teams.byNamespace[namespace] {
		e.recording.Lock()
		list = append(list, e.deliveries...)
		e.recording.Unlock()
	}
	slices.SortStableFunc(list, func(a, b Delivery) int { return a.Time.Compare(b.Time) })
	slices.Reverse(list)
	return list[:min(len(list), keptDeliveries)]
}
