package server

import (
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/distribution/distribution/v3/notifications"
	"github.com/google/uuid"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

// notifier sends events to the endpoints in the notifications section.
type notifier struct {
	endpoints []*endpoint
	source    notifications.SourceRecord
	public    *url.URL // http.host; nil if it is not set
}

// newNotifier returns a notifier, or nil if no endpoints are configured. The function onLoss is called for each
// lost event.
func newNotifier(c *config.Config, public *url.URL, log *slog.Logger, onLoss func()) *notifier {
	n := &notifier{public: public}
	for _, e := range c.Notifications.Endpoints {
		if !e.Disabled {
			n.endpoints = append(n.endpoints, newEndpoint(e, log, onLoss))
		}
	}
	if len(n.endpoints) == 0 {
		return nil
	}
	host, err := os.Hostname()
	if err != nil {
		host = c.HTTP.Addr
	} else if _, port, err := net.SplitHostPort(c.HTTP.Addr); err == nil {
		host = net.JoinHostPort(host, port)
	}
	n.source = notifications.SourceRecord{Addr: host, InstanceID: uuid.NewString()}
	return n
}

// notify queues an event for every endpoint without blocking.
func (n *notifier) notify(r *http.Request, e api.Event) {
	tags := e.Tags
	if len(tags) == 0 {
		tags = []string{""}
	}
	for _, tag := range tags {
		out := event{registry: api.PublicOrigin(r, n.public), blob: e.Blob}
		out.ID, out.Timestamp, out.Action, out.Source = uuid.NewString(), time.Now(), e.Action, n.source
		out.Target.MediaType, out.Target.Digest, out.Target.Size, out.Target.Length = e.MediaType, e.Digest, e.Size, e.Size
		out.Target.Repository, out.Target.FromRepository, out.Target.Tag, out.Target.URL = e.Repository, e.From, tag, e.Location
		out.Actor.Name = e.User
		out.Request = notifications.NewRequestRecord(uuid.NewString(), r)
		for _, to := range n.endpoints {
			to.queue(&out)
		}
	}
}

// audit records changes of images in the audit log. It writes no audit record for a pushed layer, because a layer
// is only a part of an image.
func audit(to *access.Audit, r *http.Request, e api.Event) {
	if e.Action == api.ActionPull || e.Blob && e.Action != api.ActionDelete {
		return
	}
	x := exchangeOf(r)
	to.Write(access.Record{Action: e.Action, User: e.User, Client: x.client, Repository: e.Repository, Tags: e.Tags, Digest: e.Digest, Rule: e.Rule, Request: x.id})
}

// auditRefusal records a request that a policy has forbidden in the audit log.
func auditRefusal(to *access.Audit, r *http.Request, e api.Event, reason string) {
	x := exchangeOf(r)
	to.Write(access.Record{Action: e.Action, Denied: true, User: e.User, Client: x.client, Repository: e.Repository, Tags: e.Tags, Digest: e.Digest, Reason: reason, Request: x.id})
}

// ExpiredRecord returns the audit record for a tag or manifest that a retention rule has deleted.
func ExpiredRecord(e gc.Expired) access.Record {
	r := access.Record{Action: api.ActionDelete, User: e.User(), Repository: e.Repository, Digest: e.Digest}
	if e.Tag != "" {
		r.Tags = []string{e.Tag}
	}
	return r
}

// close keeps sending the queued events for up to a few seconds. It then logs the events that remain unsent, one
// per line, so that an operator can send them manually.
func (n *notifier) close() {
	for _, e := range n.endpoints {
		e.stop()
	}
	for _, e := range n.endpoints {
		e.end()
	}
}
