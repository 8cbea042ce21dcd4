package pages

import (
	"context"
	"log/slog"
	"net/http"
	"os"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/people"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/status"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/download"
)

// New returns the handler of the web pages. gatedAPI serves /v2/ as it does for clients.
func New(h *registry.Registry, gatedAPI http.Handler, state *ready.Readiness, m *status.Monitor, log *slog.Logger) *web.Handler {
	logins := login.NewSessions(h.Settings, h.Writes, h.Authorizer, h.Logins.Issuers, h.PublicURL, log)
	opt := web.Options{
		Images: h.Images, Collector: h.Collector, Usage: usage.New(h.Images), Sessions: logins,
		Scans: scans.New(h.Images), Search: h.Search, Exceptions: h.Images, PullCounts: h.PullCounts,
		ReadRunning: func(ctx context.Context) (*running.List, error) { return running.Read(ctx, h.Images) },
		PublicPath:  logins.PublicPath,
		Cluster:     func(ctx context.Context) web.Cluster { return describeStorage(ctx, h, state, m) },
		Version:     h.Settings.Version, Trust: h.PullRules.Trust, PullRules: h.PullRules, Logger: log,
		Status: m.Check, RecentStatus: m.Recent, Running: runningOptions(h), Waiting: h.Waiting,
		Mirror: h.MirrorOperator(), Commands: commandOperator(h), SetDismissed: h.Storage.SetDismissed,
		Audit: func(r *http.Request, record access.Record) {
			h.Audit.Write(observe.ExchangeOf(r).Attribute(record))
		},
	}
	opt.Copier = &copier.Copier{API: gatedAPI, Prefix: h.Settings.Config.HTTP.Prefix, Images: h.Images, PullRules: h.PullRules}
	opt.Downloader = &download.Downloader{API: gatedAPI, Prefix: h.Settings.Config.HTTP.Prefix, StallTimeout: h.Settings.Storage.StallTimeout, Logger: log}
	opt.ScanQueue = h.ScanQueue
	opt.IsEncrypted = logins.IsEncrypted
	opt.WhyUnavailable = func() string { return h.Collector.Clock().Cached().WhyRefused() }
	opt.Plan = plan.New(plan.Options{Settings: h.Settings, Images: h.Images, PullRules: h.PullRules, Tokens: h.Tokens, Users: h.Logins.Users}).Plan
	opt.FoundCritical = func(r *http.Request, user, repository string, d digest.Digest, findings []scan.Finding) {
		h.Notify(r, api.Event{Action: api.ActionVulnerability, Repository: repository, Digest: d, User: user, Findings: findings})
	}
	if h.Backup != nil {
		opt.Bucket = h.Backup.Status
	}
	opt.CachePage = web.CacheOptions{
		Upstreams: h.Settings.Config.Mirror.Registries, Only: h.Settings.Config.Mirror.Only, Counters: h.MirrorStats, IsEncrypted: logins.IsEncrypted,
	}
	if h.HidesCached != nil {
		opt.Sessions = cacheSessions{logins, h.HidesCached}
	}
	if h.Mirrors != nil {
		opt.CachePage.Losses = h.Mirrors.Losses
		opt.CachePage.Held = h.Mirrors.HeldTags
		opt.CachePage.Outage = h.Mirrors.Outage
	}
	if h.Cache != nil {
		opt.Cache = h.Cache.Stats
		opt.CachePage.Measure = h.Cache.Measure
	}
	if h.Authorizer != nil {
		opt.Tokens = h.Tokens
		opt.PublicURL = h.Authorizer.PublicURL
	}
	opt.Teams = h.Tokens.Teams()
	opt.TeamRetention = h.TeamRetention
	opt.TeamHooks = h.TeamHooks
	opt.Issuers = people.IssuersOf(h.Settings.Config)
	opt.AuditSearch = h.AuditSearch
	opt.Machine, _ = os.Hostname() // Without a name, the page says "this machine".
	if users := h.Logins.Users; users != nil {
		opt.Users = users.File.Names
		opt.Accounts = web.AccountOptions{Store: users.Accounts, Logins: h.Authorizer}
	}
	if h.PublicURL != nil {
		opt.Host = h.PublicURL.Host
	}
	return web.New(opt)
}

// describeStorage returns the state of the storage for the web pages.
func describeStorage(ctx context.Context, h *registry.Registry, state *ready.Readiness, m *status.Monitor) web.Cluster {
	now := state.Condition(ctx)
	c := web.Cluster{Status: now.Status, Reasons: now.Reasons, Needed: now.Needed, Nodes: []web.Node{}, Collected: h.Collector.Stats().Last}
	if u := h.Settings.Config.Proxy.RemoteURL; u != "" {
		c.Upstream = append(c.Upstream, config.WithoutLogin(u))
	}
	for _, r := range h.Settings.Config.Mirror.Registries {
		c.Upstream = append(c.Upstream, r.Name)
	}
	c.Following, c.Tasks = h.FollowStatus(), h.Records.Tasks().Statuses()
	if h.Backup != nil {
		c.Bucket = new(h.Backup.Status())
	}
	if h.Storage.Cluster != nil {
		c.Machines, c.Advice = machines(h.Storage.Cluster.Watched())
	}
	for _, g := range now.Groups {
		c.Replicas = append(c.Replicas, web.Replica{Group: g.Group, State: g.State})
	}
	for _, r := range h.Storage.Nodes() {
		n := web.Node{Address: r.Address, Up: r.Connections > 0, Groups: []uint32{}}
		for _, b := range r.Backends {
			n.Groups = append(n.Groups, b.Group)
		}
		if !n.Up && r.Err != nil {
			n.Error = r.Err.Error()
		}
		c.Nodes = append(c.Nodes, n)
	}
	if h.Storage.Node != nil {
		for _, d := range h.Storage.Node.Stores() {
			if d.Open {
				c.Disks = append(c.Disks, web.Disk{Group: d.Group, Used: d.Bytes, Free: d.FreeBytes, Size: d.DiskBytes})
			}
		}
	}
	for _, run := range m.Metrics.LastChecks() {
		c.Checks = append(c.Checks, web.Check{Command: run.Command, Ended: run.Ended, Repaired: int64(run.Repaired), Left: int64(run.Left)})
	}
	return c
}

// runningOptions returns the options for the HTTP endpoints through which clients report which
// images are running in an environment.
func runningOptions(h *registry.Registry) web.RunningOptions {
	opt := web.RunningOptions{Store: h.Images, Hosts: slices.Concat(h.Settings.Config.HTTP.TLS.LetsEncrypt.Hosts, h.Settings.Storage.Hosts)}
	if h.PublicURL != nil {
		opt.Hosts = append(opt.Hosts, h.PublicURL.Host)
	}
	if h.Mirrors != nil || h.Proxy != nil {
		opt.Mirrored = h.MirroredRepository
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
