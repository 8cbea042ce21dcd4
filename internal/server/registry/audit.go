package registry

import (
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

// audit writes an audit record for an event that changes an image. It skips pulls. It also skips
// pushes and mounts of blobs, because the push of the manifest is recorded instead.
func audit(to *access.Audit, r *http.Request, e api.Event) {
	if e.Action == api.ActionPull || e.Blob && e.Action != api.ActionDelete {
		return
	}
	x := observe.ExchangeOf(r)
	to.Write(x.Attribute(access.Record{
		Action: e.Action, User: e.User, Repository: e.Repository, Tags: e.Tags, Digest: e.Digest, From: x.CopySource, Rule: e.Rule, BuildCache: e.BuildCache,
	}))
}

// auditPull records a request for a manifest in the trail, but not in log.audit.
func (h *Registry) auditPull(r *http.Request, e api.Event) {
	if h.Trail == nil || e.Action != api.ActionPull || e.Blob {
		return
	}
	h.Trail.Record(observe.ExchangeOf(r).Attribute(access.Record{
		Time: time.Now(), Action: e.Action, User: e.User, Repository: h.storedName(e.Repository), Tags: e.Tags, Digest: e.Digest, Rule: e.Rule,
		Scanner: e.Scanner, PushCheck: e.PushCheck,
	}))
}

// auditRefusal writes an audit record for a request that a policy has forbidden.
func (h *Registry) auditRefusal(r *http.Request, e api.Event, reason string) {
	x := observe.ExchangeOf(r)
	h.Audit.Write(x.Attribute(access.Record{Action: e.Action, Denied: true, User: e.User, Repository: h.storedName(e.Repository), Tags: e.Tags, Digest: e.Digest, Reason: reason}))
}

// ExpiredRecord returns the audit record for a tag or manifest that a retention rule has deleted.
func ExpiredRecord(e gc.Expired) access.Record {
	r := access.Record{Action: api.ActionDelete, User: e.User(), Repository: e.Repository, Digest: e.Digest}
	if e.Tag != "" {
		r.Tags = []string{e.Tag}
	}
	return r
}
