package webhook

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/distribution/distribution/v3/notifications"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// Options connect a Notifier to the registry. Tasks and Log are required.
type Options struct {
	Public *url.URL // the registry's public URL, from the setting http.host
	Tasks  *task.Runner
	Log    *slog.Logger
	// Disk stores the queues. With it, the caller must call Resume.
	Disk Disk
	// IsShared means that other machines change the storage too, and announce their own tags.
	IsShared bool
	// Now reads the clock from which the storage takes the times of tags. Default: time.Now.
	Now        func() time.Time
	OnTeamLoss func(TeamLoss)

	transport  http.RoundTripper // of the configuration's endpoints; nil except in tests
	queueLimit int               // replaces maxQueued in tests
}

// Notifier sends events to the endpoints that the "notifications" section of the configuration
// lists, and to the webhooks of teams.
type Notifier struct {
	mu        sync.RWMutex
	endpoints []*endpoint
	teams     teamEndpoints
	queues    map[string]*queue // by owner.key, including those of stopped webhooks
	// alertEndpoints get problems instead of events, and have no queues.
	alertEndpoints []*endpoint

	opt    Options
	shared queues
	waited sync.Map // how long each *http.Request has waited for a slow journal, as an *atomic.Int64
	source notifications.SourceRecord
	prefix string // the path prefix of the registry's URLs, from the setting http.prefix
	scheme string // "https" if this process serves TLS, and otherwise "http"
}

// New returns a Notifier with the events that the previous run has stored.
func New(c *config.Config, opt Options) *Notifier {
	if opt.Now == nil {
		opt.Now = time.Now
	}
	n := &Notifier{opt: opt, queues: make(map[string]*queue), prefix: c.HTTP.Prefix, scheme: "http"}
	n.shared.limit = cmp.Or(opt.queueLimit, maxQueued)
	n.shared.losses = &losses{log: opt.Log, onTeamLoss: opt.OnTeamLoss}
	if c.HTTP.TLS.Certificate != "" || c.HTTP.TLS.LetsEncrypt.CacheFile != "" {
		n.scheme = "https"
	}
	n.teams = teamEndpoints{transport: newTeamTransport(), byID: make(map[string]*teamEndpoint), byNamespace: make(map[string][]*teamEndpoint)}
	if opt.Disk != nil {
		n.shared.journal = newJournal(opt.Disk, n.snapshot, opt.Log)
		n.shared.journal.start(n.restore())
	}
	n.SetEndpoints(c.Notifications.Endpoints)
	host, err := os.Hostname()
	if err != nil {
		host = c.HTTP.Addr
	} else if _, port, err := net.SplitHostPort(c.HTTP.Addr); err == nil {
		host = net.JoinHostPort(host, port)
	}
	n.source = notifications.SourceRecord{Addr: host, InstanceID: uuid.NewV4().String()}
	return n
}

// queueOf returns the queue of a webhook, which it creates if necessary. It requires n.mu.
func (n *Notifier) queueOf(o owner) *queue {
	if n.queues[o.key()] == nil {
		n.queues[o.key()] = newQueue(o, &n.shared)
	}
	return n.queues[o.key()]
}

// maxFindings limits the number of vulnerabilities that one event lists.
const maxFindings = 100

// Notify queues an event for each endpoint whose filters select it, and waits briefly until the
// event is on the disk. An event with several tags is sent once for each tag. r is the request that
// caused the event, or nil if the registry acted on its own.
//
// A new kind of action needs no change in this package. Declare its constant next to
// api.ActionPush, and add it to the list with which package config validates ignore.actions.
func (n *Notifier) Notify(r *http.Request, e api.Event) {
	isDurable := n.shared.journal != nil && !isMinor(e)
	if n.enqueue(r, e, isDurable) && isDurable {
		n.awaitJournal(r)
	}
}

// NotifyOfChange is like Notify for a change of a manifest or its tags. The end of the change's
// intent shares a write with its events.
func (n *Notifier) NotifyOfChange(r *http.Request, c images.Change) {
	if c.EndIntent == nil {
		n.Notify(r, EventOf(c))
		return
	}
	n.enqueue(r, EventOf(c), true)
	c.EndIntent() // It waits for the journal.
}

// EventOf returns the event of a change.
func EventOf(c images.Change) api.Event {
	e := api.Event{Action: api.ActionPush, Repository: c.Repository, Digest: c.Digest, Tags: c.Tags, MediaType: c.MediaType, Size: c.Size, User: c.By}
	if c.Deleted {
		e.Action = api.ActionDelete
	}
	return e
}

// isMinor reports whether an event is about a pull or a blob. These are frequent, and are neither
// stored nor allowed to displace the other events.
func isMinor(e api.Event) bool { return e.Blob || e.Action == api.ActionPull }

// awaitJournal lets all events of a request share maxWait.
func (n *Notifier) awaitJournal(r *http.Request) {
	waited := new(atomic.Int64)
	if r != nil {
		if known, isKnown := n.waited.LoadOrStore(r, waited); isKnown {
			waited = known.(*atomic.Int64)
		} else {
			context.AfterFunc(r.Context(), func() { n.waited.Delete(r) })
		}
	}
	began := time.Now()
	n.shared.journal.await(maxWait - time.Duration(waited.Load()))
	waited.Add(int64(time.Since(began)))
}

// enqueue reports whether any webhook has selected the event.
func (n *Notifier) enqueue(r *http.Request, e api.Event, isDurable bool) (isSelected bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	teams := slices.DeleteFunc(n.teams.owning(e.Repository), func(to *endpoint) bool { return !to.takes(e) })
	if len(n.endpoints)+len(teams) == 0 {
		return false
	}
	offer := func(out event, endpoints []*endpoint) {
		encoded := encodings{event: out}
		for _, to := range endpoints {
			if !to.selects(e, out.Target.Tag) {
				continue
			}
			queued, err := encoded.in(to.format)
			if err != nil {
				to.queue.logger(n.opt.Log).Error("cannot encode an event", "error", err)
				continue
			}
			queued.isMinor = isMinor(e)
			to.queue.add(queued, isDurable)
			isSelected = true
		}
	}
	out := n.describe(r, n.addressOf(r), e)
	tags := e.Tags
	if len(tags) == 0 {
		tags = []string{""}
	}
	for _, tag := range tags {
		out.identify(tag)
		offer(out, n.endpoints)
		offer(out.withoutClient(), teams)
		n.trimTeams()
	}
	return isSelected
}

// withoutClient returns the event with only the part of the request that names the registry.
func (e event) withoutClient() event {
	e.Request = notifications.RequestRecord{Host: e.via.Host}
	return e
}

// addressOf returns the address of a request's client, or the registry's own if r is nil.
func (n *Notifier) addressOf(r *http.Request) address {
	asked := r
	if r == nil {
		asked = &http.Request{Host: n.source.Addr, Header: http.Header{"X-Forwarded-Proto": {n.scheme}}}
	}
	origin := api.PublicOrigin(asked, n.opt.Public)
	a := address{Scheme: origin.Scheme, Host: origin.Host, Prefix: api.PublicPath(asked, n.opt.Public, n.prefix)}
	if r != nil && r.Host != a.Host {
		a.RequestHost = r.Host
	}
	return a
}

// describe returns an event without its ID, its time, and its tag. r may be nil.
func (n *Notifier) describe(r *http.Request, via address, e api.Event) event {
	out := event{via: via, blob: e.Blob, Findings: e.Findings[:min(len(e.Findings), maxFindings)], findingCount: len(e.Findings), stamp: n.opt.Now().UTC()}
	out.Action = e.Action
	out.Source = n.source
	out.Actor.Name = e.User
	if r != nil {
		out.Request = notifications.NewRequestRecord(uuid.NewV4().String(), r)
	}
	out.Request.Host = cmp.Or(via.RequestHost, via.Host)
	target := &out.Target
	target.Repository, target.FromRepository = e.Repository, e.From
	target.MediaType = e.MediaType
	target.Digest = e.Digest
	target.Size = e.Size
	target.Length = e.Size
	if e.Action != api.ActionDelete && e.Action != ActionTest {
		kind := "manifests"
		if e.Blob {
			kind = "blobs"
		}
		location := via.origin()
		location.Path = path.Join("/", via.Prefix, "v2", e.Repository, kind, e.Digest.String())
		target.URL = location.String()
	}
	return out
}

// HasWebhooks reports whether any endpoint or team's webhook is running.
func (n *Notifier) HasWebhooks() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return len(n.endpoints)+len(n.teams.byID) > 0
}

// Lost returns the number of events that the endpoints of the configuration have lost.
func (n *Notifier) Lost() uint64 { return n.shared.losses.configured.Load() }

// Queued returns the number of waiting events for each endpoint.
func (n *Notifier) Queued() map[string]int {
	n.mu.RLock()
	defer n.mu.RUnlock()
	queued := make(map[string]int, len(n.endpoints))
	for _, e := range n.endpoints {
		queued[e.Name] = e.queue.length()
	}
	return queued
}

// Close keeps sending the queued events for up to a few seconds. It then logs the events that
// remain unsent, one per line, so that an operator can send those that are not stored.
func (n *Notifier) Close() {
	n.mu.RLock()
	all := slices.Clone(n.endpoints)
	for _, e := range n.teams.byID {
		all = append(all, e.endpoint)
	}
	n.mu.RUnlock()
	for _, e := range all {
		e.stop()
	}
	deadline := time.Now().Add(FlushTimeout)
	for _, e := range all {
		e.end(deadline)
	}
	(&http.Client{Transport: n.teams.transport}).CloseIdleConnections()
	isStored := n.shared.journal.close()
	for _, q := range n.allQueues() {
		n.logUnsent(q, isStored)
		q.lose(notStored, func(e *queuedEvent) bool { return !isStored || e.recordSize == 0 })
	}
	n.shared.losses.summarize()
}

func (n *Notifier) logUnsent(q *queue, isStored bool) {
	log, events := q.logger(n.opt.Log), q.events()
	for _, unsent := range events {
		log.Warn("unsent event", "stored", isStored && unsent.recordSize > 0, "event", string(unsent.body))
	}
	if len(events) > 0 {
		log.Warn("events were not sent before the shutdown or the reload", "events", len(events))
	}
}
