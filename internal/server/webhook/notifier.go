// Package webhook sends the registry's events to HTTP endpoints.
package webhook

import (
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
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// Notifier sends events to the endpoints that the "notifications" section of the configuration
// lists, and to the webhooks of teams.
type Notifier struct {
	mu        sync.RWMutex
	endpoints []*endpoint
	teams     teamEndpoints

	tasks  *task.Runner
	log    *slog.Logger
	source notifications.SourceRecord
	public *url.URL // the registry's public URL, from the setting http.host; nil if it is not set
	prefix string   // the path prefix of the registry's URLs, from the setting http.prefix
	scheme string   // "https" if this process serves TLS, and otherwise "http"
	lost   atomic.Uint64
}

// New returns a Notifier. public is the registry's public URL from http.host, and may be nil.
func New(c *config.Config, public *url.URL, tasks *task.Runner, log *slog.Logger) *Notifier {
	n := &Notifier{tasks: tasks, log: log, public: public, prefix: c.HTTP.Prefix, scheme: "http"}
	if c.HTTP.TLS.Certificate != "" || c.HTTP.TLS.LetsEncrypt.CacheFile != "" {
		n.scheme = "https"
	}
	n.teams.transport = newTeamTransport()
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

// maxFindings limits the number of vulnerabilities that one event lists.
const maxFindings = 100

// Notify queues an event for each endpoint whose filters select it. It does not block. An event
// with several tags is sent once for each tag. r is the request that caused the event, or nil if
// the registry acted on its own.
//
// A new kind of action needs no change in this package. Declare its constant next to
// api.ActionPush, and add it to the list with which package config validates ignore.actions.
func (n *Notifier) Notify(r *http.Request, e api.Event) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if len(n.endpoints) == 0 && !n.teams.mayWant(e) {
		return
	}
	out := event{blob: e.Blob, Findings: e.Findings[:min(len(e.Findings), maxFindings)]}
	out.Action = e.Action
	out.Source = n.source
	out.Actor.Name = e.User
	if r != nil {
		out.Request = notifications.NewRequestRecord(uuid.NewV4().String(), r)
	} else {
		r = &http.Request{Host: n.source.Addr, Header: http.Header{"X-Forwarded-Proto": {n.scheme}}}
	}
	out.registry = api.PublicOrigin(r, n.public)
	target := &out.Target
	target.Repository, target.FromRepository = e.Repository, e.From
	target.MediaType = e.MediaType
	target.Digest = e.Digest
	target.Size = e.Size
	target.Length = e.Size
	if e.Action != api.ActionDelete {
		kind := "manifests"
		if e.Blob {
			kind = "blobs"
		}
		location := out.registry
		location.Path = path.Join("/", api.PublicPath(r, n.public, n.prefix), "v2", e.Repository, kind, e.Digest.String())
		target.URL = location.String()
	}
	tags := e.Tags
	if len(tags) == 0 {
		tags = []string{""}
	}
	for _, tag := range tags {
		out.ID = uuid.NewV4().String()
		out.Timestamp = time.Now()
		target.Tag = tag
		for _, to := range n.endpoints {
			to.queue(&out)
		}
		if n.teams.mayWant(e) {
			n.teams.queue(out)
		}
	}
}

// Lost returns the number of events that were dropped.
func (n *Notifier) Lost() uint64 { return n.lost.Load() }

// Queued returns the number of waiting events for each endpoint.
func (n *Notifier) Queued() map[string]int {
	n.mu.RLock()
	defer n.mu.RUnlock()
	queued := make(map[string]int, len(n.endpoints))
	for _, e := range n.endpoints {
		queued[e.Name] = e.queueLength()
	}
	return queued
}

// Close keeps sending the queued events for up to a few seconds. It then logs the events that
// remain unsent, one per line, so that an operator can send them manually.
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
}
