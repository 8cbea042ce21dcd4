package server

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
)

// newPages returns the handler of the web pages.
func newPages(h *host, state *readiness, m *monitor, log *slog.Logger) *web.Handler {
	logins := newSessions(h.writes, h.authorizer, h.logins.issuers, h.url, log)
	opt := web.Options{
		Images: h.store, Collector: h.collector, Usage: usage.New(h.store), Sessions: logins,
		Scans: scans.New(h.store), Search: h.search, Exceptions: h.store,
		ReadRunning: func(ctx context.Context) (*running.List, error) { return running.Read(ctx, h.store) },
		PublicPath:  logins.publicPath, SharedStorage: h.storage.Cluster != nil || h.storage.Node == nil,
		Cluster: func(ctx context.Context) web.Cluster { return describeStorage(ctx, h, state, m) },
		Version: h.settings.Version, Trust: h.pullRules.Trust, PullRules: h.pullRules, Logger: log,
		Status: m.check, RecentStatus: m.recent, Running: runningOptions(h), Waiting: h.waiting,
		Mirror: h.mirrorOperator(),
		Done: func(r *http.Request, done web.Change) {
			record := access.Record{Action: done.Action, User: done.User, Repository: done.Repository, Digest: done.Digest, Denied: done.Denied != "", Reason: cmp.Or(done.Denied, done.Failure)}
			if done.Tag != "" {
				record.Tags = []string{done.Tag}
			}
			record.Environment = done.Environment
			record.Exception = done.Exception
			x := exchangeOf(r)
			record.Client, record.Request = x.client, x.id
			h.audit.Write(record)
		},
	}
	opt.Plan = plan.New(plan.Options{Settings: h.settings, Images: h.store, PullRules: h.pullRules, Tokens: h.tokens}).Plan
	if notifier := h.notifier; notifier != nil {
		opt.FoundCritical = func(r *http.Request, user, repository string, d digest.Digest, findings []scan.Finding) {
			notifier.Notify(r, api.Event{Action: api.ActionVulnerability, Repository: repository, Digest: d, User: user, Findings: findings})
		}
	}
	if h.backup != nil {
		opt.Bucket = h.backup.Status
	}
	if h.cache != nil {
		opt.Cache = h.cache.Stats
	}
	if h.authorizer != nil {
		opt.Tokens = &tokenPage{store: h.tokens, passwords: h.logins.passwords, audit: h.audit, rules: h.store.Rules}
	}
	if h.url != nil {
		opt.Host = h.url.Host
	}
	return web.New(opt)
}

// describeStorage returns the state of the storage for the web pages.
func describeStorage(ctx context.Context, h *host, state *readiness, m *monitor) web.Cluster {
	now := state.condition(ctx)
	c := web.Cluster{Status: now.Status, Reasons: now.Reasons, Needed: now.Needed, Nodes: []web.Node{}, Collected: h.collector.Stats().Last}
	if u := h.settings.Config.Proxy.RemoteURL; u != "" {
		c.Upstream = append(c.Upstream, config.WithoutLogin(u))
	}
	for _, r := range h.settings.Config.Mirror.Registries {
		c.Upstream = append(c.Upstream, r.Name)
	}
	c.Following, c.Tasks = h.followStatus(), h.records.Tasks().Statuses()
	if h.backup != nil {
		c.Bucket = new(h.backup.Status())
	}
	if h.storage.Cluster != nil {
		c.Machines, c.Advice = machines(h.storage.Cluster.Watched())
	}
	for _, g := range now.Groups {
		c.Replicas = append(c.Replicas, web.Replica{Group: g.Group, State: g.State})
	}
	for _, r := range h.storage.Nodes() {
		n := web.Node{Address: r.Address, Up: r.Connections > 0, Groups: []uint32{}}
		for _, b := range r.Backends {
			n.Groups = append(n.Groups, b.Group)
		}
		if !n.Up && r.Err != nil {
			n.Error = r.Err.Error()
		}
		c.Nodes = append(c.Nodes, n)
	}
	if h.storage.Node != nil {
		for _, d := range h.storage.Node.Stores() {
			if d.Open {
				c.Disks = append(c.Disks, web.Disk{Group: d.Group, Used: d.Bytes, Free: d.FreeBytes, Size: d.DiskBytes})
			}
		}
	}
	for _, run := range m.metrics.lastChecks() {
		c.Checks = append(c.Checks, web.Check{Command: run.Command, Ended: run.Ended, Repaired: int64(run.Repaired), Left: int64(run.Left)})
	}
	return c
}

// runningOptions returns the options for the HTTP endpoints through which clients report which
// images are running in an environment.
func runningOptions(h *host) web.RunningOptions {
	opt := web.RunningOptions{Store: h.store, Hosts: slices.Concat(h.settings.Config.HTTP.TLS.LetsEncrypt.Hosts, h.settings.Storage.Hosts)}
	if h.url != nil {
		opt.Hosts = append(opt.Hosts, h.url.Host)
	}
	if h.registries != nil || h.proxy != nil {
		opt.Mirrored = h.mirroredRepository
	}
	if h.storage.Cluster != nil {
		opt.MixedVersions = func(ctx context.Context) bool {
			problems, _ := h.storage.Cluster.Check(ctx, cluster.Report{Version: h.settings.Version}, false)
			return slices.ContainsFunc(problems, cluster.IsAboutVersions)
		}
	}
	return opt
}

// machines converts the cluster status to the list of machines and the advice that the web page
// shows.
func machines(s *cluster.Status) (list []web.Machine, advice string) {
	if s == nil {
		return nil, ""
	}
	for _, m := range s.Machines {
		list = append(list, web.Machine{
			Name: m.Name, Role: string(m.Role), Votes: m.Votes, Up: m.Error == "", Complete: m.Complete, State: m.String(),
			Lag: m.Lag, DiskFree: m.DiskFree, DiskSize: m.DiskSize, Compared: m.Compared(),
		})
	}
	return list, s.Advice()
}
