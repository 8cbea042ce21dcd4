package server

import (
	"cmp"
	"context"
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
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// newPages returns the handler of the web pages.
func (s *Server) newPages(parts hostParts) *web.Handler {
	c := s.config
	logins := &sessions{config: c, writes: s.host.writes, authorizer: s.host.authorizer, issuers: parts.logins.issuers, host: parts.url, log: s.log}
	s.search = search.New(s.host.store, search.Options{})
	opt := web.Options{
		Images: s.host.store, Collector: s.host.collector, Usage: usage.New(s.host.store), Sessions: logins,
		Scans: scans.New(s.host.store), Search: s.search, Exceptions: s.host.store,
		ReadRunning: func(ctx context.Context) (*running.List, error) { return running.Read(ctx, s.host.store) },
		PublicPath:  logins.publicPath, SharedStorage: s.storage.Cluster != nil || s.storage.Node == nil,
		Version: s.version, Cluster: s.cluster, Trust: s.host.pullRules.Trust, PullRules: s.host.pullRules, Logger: s.log,
		Status: s.monitor.check, RecentStatus: s.monitor.recent, Running: s.runningOptions(parts), Waiting: s.host.waiting,
		Mirror: s.host.mirrorOperator(),
		Done: func(r *http.Request, done web.Change) {
			record := access.Record{Action: done.Action, User: done.User, Repository: done.Repository, Digest: done.Digest, Denied: done.Denied != "", Reason: cmp.Or(done.Denied, done.Failure)}
			if done.Tag != "" {
				record.Tags = []string{done.Tag}
			}
			record.Environment = done.Environment
			record.Exception = done.Exception
			x := exchangeOf(r)
			record.Client, record.Request = x.client, x.id
			parts.audit.Write(record)
		},
	}
	opt.Plan = plan.New(plan.Options{Settings: s.settings, Images: s.host.store, PullRules: s.host.pullRules, Tokens: s.host.tokens}).Plan
	if notifier := s.host.notifier; notifier != nil {
		opt.FoundCritical = func(r *http.Request, user, repository string, d digest.Digest, findings []scan.Finding) {
			notifier.Notify(r, api.Event{Action: api.ActionVulnerability, Repository: repository, Digest: d, User: user, Findings: findings})
		}
	}
	if s.host.backup != nil {
		opt.Bucket = s.host.backup.Status
	}
	if s.host.cache != nil {
		opt.Cache = s.host.cache.Stats
	}
	if s.host.authorizer != nil {
		opt.Tokens = &tokenPage{store: s.host.tokens, passwords: parts.logins.passwords, audit: parts.audit, rules: s.host.store.Rules}
	}
	if parts.url != nil {
		opt.Host = parts.url.Host
	}
	return web.New(opt)
}

// cluster returns the state of the storage for the web pages.
func (s *Server) cluster(ctx context.Context) web.Cluster {
	now := s.ready.condition(ctx)
	c := web.Cluster{Status: now.Status, Reasons: now.Reasons, Needed: now.Needed, Nodes: []web.Node{}, Collected: s.host.collector.Stats().Last}
	if u := s.config.Proxy.RemoteURL; u != "" {
		c.Upstream = append(c.Upstream, config.WithoutLogin(u))
	}
	for _, r := range s.config.Mirror.Registries {
		c.Upstream = append(c.Upstream, r.Name)
	}
	c.Following, c.Tasks = s.host.followStatus(), s.host.records.Tasks().Statuses()
	if s.host.backup != nil {
		c.Bucket = new(s.host.backup.Status())
	}
	if s.storage.Cluster != nil {
		c.Machines, c.Advice = machines(s.storage.Cluster.Watched())
	}
	for _, g := range now.Groups {
		c.Replicas = append(c.Replicas, web.Replica{Group: g.Group, State: g.State})
	}
	for _, r := range s.storage.Nodes() {
		n := web.Node{Address: r.Address, Up: r.Connections > 0, Groups: []uint32{}}
		for _, b := range r.Backends {
			n.Groups = append(n.Groups, b.Group)
		}
		if !n.Up && r.Err != nil {
			n.Error = r.Err.Error()
		}
		c.Nodes = append(c.Nodes, n)
	}
	if s.storage.Node != nil {
		for _, d := range s.storage.Node.Stores() {
			if d.Open {
				c.Disks = append(c.Disks, web.Disk{Group: d.Group, Used: d.Bytes, Free: d.FreeBytes, Size: d.DiskBytes})
			}
		}
	}
	for _, run := range s.metrics.lastChecks() {
		c.Checks = append(c.Checks, web.Check{Command: run.Command, Ended: run.Ended, Repaired: int64(run.Repaired), Left: int64(run.Left)})
	}
	return c
}

// runningOptions returns the options for the HTTP endpoints through which clients report which
// images are running in an environment.
func (s *Server) runningOptions(parts hostParts) web.RunningOptions {
	opt := web.RunningOptions{Store: s.host.store, Hosts: slices.Concat(s.config.HTTP.TLS.LetsEncrypt.Hosts, s.settings.Storage.Hosts)}
	if parts.url != nil {
		opt.Hosts = append(opt.Hosts, parts.url.Host)
	}
	if s.host.registries != nil || s.host.proxy != nil {
		opt.Mirrored = s.host.mirroredRepository
	}
	if s.storage.Cluster != nil {
		opt.MixedVersions = func(ctx context.Context) bool {
			problems, _ := s.storage.Cluster.Check(ctx, cluster.Report{Version: s.version}, false)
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
