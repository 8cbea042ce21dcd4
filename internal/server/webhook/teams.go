package webhook

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

const (
	// maxQueuedOfTeams limits the total size of the queues of all teams, in bytes. Each webhook's
	// oldest event, which is being sent, can exceed it.
	maxQueuedOfTeams = 32 << 20
	// TeamTimeout limits an attempt. It is the longest that Standard Webhooks recommends.
	TeamTimeout = 30 * time.Second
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
	ID              string // a webhook never changes
	Team, Namespace string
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

	recording  sync.Mutex
	deliveries []Delivery // oldest first
}

// teamEndpoints holds the webhooks of all teams. Notifier.mu guards its maps.
type teamEndpoints struct {
	byID        map[string]*teamEndpoint
	byNamespace map[string][]*teamEndpoint
	transport   http.RoundTripper

	trimming sync.Mutex
}

// newTeamTransport limits what a receiver can make the registry hold.
func newTeamTransport() *http.Transport {
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: defaultTimeout}).DialContext, TLSHandshakeTimeout: defaultTimeout,
		MaxIdleConns: 100, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 16 << 10, DisableCompression: true,
	}
}

// SetTeamHooks replaces the webhooks of teams, after a successful read. Those that remain keep
// their queues, and the others lose them. isStored tells the stopped ones, which keep their counts.
func (n *Notifier) SetTeamHooks(running []TeamHook, isStored func(id string) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := &n.teams
	previous := all.byID
	all.byID = make(map[string]*teamEndpoint)
	clear(all.byNamespace)
	for _, hook := range running {
		e := previous[hook.ID]
		delete(previous, hook.ID)
		if e == nil {
			e = n.start(hook)
		}
		all.add(e)
	}
	for _, removed := range previous {
		removed.interrupt()
	}
	for key, q := range n.queues {
		switch {
		case q.Team == "", all.byID[q.ID] != nil:
		case isStored(q.ID):
			q.loseAll(hookStopped)
		default:
			q.loseAll(hookRemoved)
			delete(n.queues, key)
		}
	}
}

// StopTeamHooks stops the running webhooks of teams, which lose their queues. Restored events whose
// webhook is not yet known keep waiting.
func (n *Notifier) StopTeamHooks() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.teams.byID {
		e.interrupt()
		e.queue.loseAll(hookStopped)
	}
	clear(n.teams.byID)
	clear(n.teams.byNamespace)
}

// AddTeamHook starts a team's webhook, unless it is running.
func (n *Notifier) AddTeamHook(hook TeamHook) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.teams.byID[hook.ID] == nil {
		n.teams.add(n.start(hook))
	}
}

func (all *teamEndpoints) add(e *teamEndpoint) {
	all.byID[e.hook.ID] = e
	all.byNamespace[e.hook.Namespace] = append(all.byNamespace[e.hook.Namespace], e)
}

func (n *Notifier) start(hook TeamHook) *teamEndpoint {
	hook.Timeout = TeamTimeout
	e := &teamEndpoint{hook: hook, testing: ctxlock.New()}
	// Failed attempts concern only the team, so they reach neither the log nor the registry's
	// tasks.
	e.endpoint = newEndpoint(hook.Endpoint, n.queueOf(owner{Name: hook.Name, Team: hook.Team, ID: hook.ID}), task.NewRunner(nil))
	e.wants = e.hook.wants
	e.client.Transport = n.teams.transport
	e.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	e.pause = func(failures int) time.Duration { return min(maxTeamBackoff, time.Second<<min(failures-1, 10)) }
	e.attempt = func(ctx context.Context, event queuedEvent) (response, error) {
		answer, err := e.sendUnlessStopped(ctx, event)
		e.record(event, answer, err)
		return answer, err
	}
	go e.run()
	return e
}

// wants reports whether a team's webhook takes an event's kind. The source of a followed repository
// has already sent its changes.
func (h *TeamHook) wants(e api.Event) bool {
	return !isMinor(e) && !images.IsFollowActor(e.User) && slices.Contains(h.Actions, e.Action) && h.MaySend()
}

// owning returns the webhooks of the team that owns a repository.
func (all *teamEndpoints) owning(repository string) (list []*endpoint) {
	if len(all.byID) == 0 {
		return nil
	}
	for name := repository; name != path.Dir(name); name = path.Dir(name) {
		for _, to := range all.byNamespace[name] {
			list = append(list, to.endpoint)
		}
	}
	return list
}

// trimTeams drops events from the longest queues of teams, if they exceed their limit. It frees
// more than it must, so that few pushes pay for the search. It requires n.mu.
func (n *Notifier) trimTeams() {
	n.teams.trimming.Lock()
	defer n.teams.trimming.Unlock()
	if n.shared.teamBytes.Load() <= maxQueuedOfTeams {
		return
	}
	type measured struct {
		*queue
		before int
	}
	var queues []measured
	for _, q := range n.queues {
		if q.Team != "" {
			queues = append(queues, measured{q, q.length()})
		}
	}
	slices.SortFunc(queues, func(a, b measured) int { return cmp.Compare(b.before, a.before) })
	for length := queues[0].before; length > 1; length-- {
		for _, q := range queues {
			if n.shared.teamBytes.Load() <= maxQueuedOfTeams/100*99 {
				return
			}
			if q.before < length {
				break
			}
			q.loseAt(1, queueFull) // The oldest event is being sent.
		}
	}
}

func (e *teamEndpoint) sendUnlessStopped(ctx context.Context, event queuedEvent) (response, error) {
	if !e.hook.MaySend() {
		return response{}, errStopped
	}
	return e.send(ctx, event)
}

func (e *teamEndpoint) record(event queuedEvent, answer response, err error) Delivery {
	d := Delivery{
		Time: time.Now(), Webhook: e.Name, Action: event.Action, Repository: event.Repository, Tag: event.Tag,
		Accepted: err == nil, Outcome: outcomeOf(answer.status, err),
	}
	e.recording.Lock()
	defer e.recording.Unlock()
	e.deliveries = append(e.deliveries[max(0, len(e.deliveries)+1-keptDeliveries):], d)
	return d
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

// Test sends one event to a team's webhook, ahead of its queue and without retries. After a
// success, the waiting events are retried at once. Test returns false if the webhook is not
// running, or if the request ends during an earlier test.
func (n *Notifier) Test(r *http.Request, id, user string) (_ Delivery, wasSent bool) {
	e := n.teamEndpoint(id)
	if e == nil {
		return Delivery{}, false
	}
	if err := e.testing.LockContext(r.Context()); err != nil {
		return Delivery{}, false
	}
	defer e.testing.Unlock()
	test := encodings{event: n.describe(r, n.addressOf(r), api.Event{Action: ActionTest, Repository: e.hook.Namespace, User: user}).withoutClient()}
	test.identify("")
	encoded, err := test.in(e.format)
	if err != nil {
		return Delivery{}, false
	}
	answer, err := e.sendUnlessStopped(r.Context(), encoded)
	d := e.record(encoded, answer, err)
	if d.Accepted {
		loop.Wake(e.retryNow)
	}
	return d, true
}

// HookState describes a team's webhook on this machine.
type HookState struct {
	Waiting, Lost int
	Last          *Delivery // nil if nothing was sent since the start
	NextAttempt   time.Time // zero except during the pause after a failure
}

// StateOf returns the state of a team's webhook, which need not be running.
func (n *Notifier) StateOf(id string) (s HookState) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if q := n.queues[id]; q != nil {
		s.Waiting, s.Lost = q.backlog()
	}
	e := n.teams.byID[id]
	if e == nil {
		return s
	}
	if next := e.nextAttempt.Load(); next != nil {
		s.NextAttempt = *next
	}
	e.recording.Lock()
	defer e.recording.Unlock()
	if len(e.deliveries) > 0 {
		s.Last = new(e.deliveries[len(e.deliveries)-1])
	}
	return s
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
