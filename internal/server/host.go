package server

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	storecheck "github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// host holds the registry's components that depend on the open storage.
type host struct {
	loginService

	settings   *config.Settings // the settings of the start
	storage    *backend.Storage
	url        *url.URL // the public URL from http.host; nil if that is not set
	api        http.Handler
	search     *search.Index
	compatible check
	records    *store.Records
	store      *images.Store
	collector  *gc.Collector
	pullRules  *pullrules.Checker
	logins     logins
	writes     options.Writes
	mirror     func() mirror.Stats // returns the pull-through cache's statistics; nil without one
	// registries is the pull-through cache for the upstream registries in the configuration's
	// mirror section. It is nil if that section lists none.
	registries *mirror.Registries
	proxy      *mirror.Mirror // the pull-through cache of the proxy section; nil without one
	// cache limits the disk space that mirrored images use. It is nil if the configuration's mirror
	// section lists no registries, or if the registry is read-only.
	cache *mirrorcache.Cache
	// waiting lists the new upstream images that the pull-through cache is holding back: it serves
	// them under their tags only after the configured delay. It is nil if no delay is configured.
	waiting   func(ctx context.Context, repository string) ([]delay.Image, error)
	notifier  *webhook.Notifier // sends webhook events; nil if no endpoint is configured
	followers []*follow.Follower
	backup    *bucket.Backup // backs up the registry to its bucket; nil without a bucket
	marks     restoreMarks   // used only without a bucket
	audit     *access.Audit

	hooks    hooks
	unlinked unlinked
	closers  []func()
	log      *slog.Logger

	recordProtections func(*policy.Rules)
}

// hooks tell the server what happens in a registry. They are called only while it serves.
type hooks struct {
	event   func(method string, e api.Event) // gets each pull and change of a client
	changed func(repository string)          // gets each repository that a follower has changed
}

// newHost creates the registry's components that depend on the opened storage, including a
// pull-through cache if one is configured. It fails if checkCompatibility finds that this registry
// must not serve the stored images.
func newHost(ctx context.Context, s *config.Settings, parts hostParts, opened *backend.Storage, notify hooks, log *slog.Logger) (_ *host, err error) {
	h := &host{
		settings: s, storage: opened, records: opened.Store(), url: parts.url, logins: parts.logins, audit: parts.audit,
		hooks: notify, closers: []func(){parts.logins.close}, log: log,
	}
	h.writes = options.Writes{Config: s.Config, Suspended: h.suspended}
	defer func() {
		if err != nil {
			h.close()
		}
	}()
	if h.store, err = images.New(h.records, parts.images); err != nil {
		return nil, err
	}
	if err := h.attachBucket(s, parts.bucket, opened); err != nil {
		return nil, err
	}
	h.notifier = webhook.New(s.Config, parts.url, h.records.Tasks(), log)
	if h.notifier != nil {
		h.store.Watch(h.notifyOfChange)
	}
	h.loginService = newLoginService(&h.logins, loginOptions{
		settings: s, records: h.records, secret: h.store.SharedSecret, url: parts.url, proxies: parts.proxies, audit: parts.audit, log: log,
	})
	h.collector = gc.New(h.store, collectOptions(s, opened, parts))
	served, err := h.openMirror(s.Config, parts, opened, log)
	if err != nil {
		return nil, err
	}
	h.pullRules = newPullRules(s, parts.trust, h.store, served, h.withholds)
	h.closers = append(h.closers, h.collector.Start())
	if !options.ReadOnly(s.Config) {
		h.closers = append(h.closers, storecheck.StartBackfill(h.records))
	}
	h.api = api.New(served, h.apiOptions(s, parts, log))
	h.compatible = isCompatible(h.checkCompatibility, log)
	checking := tolerateStale(ctx, &s.Storage)
	if err := h.checkCompatibility(checking); isRefused(err) {
		return nil, err
	}
	h.recordProtections = protectionsRecorder(s.Storage, log)
	h.recordProtections(s.Policy)
	logWrongClock(checking, h.collector, log)
	if err := h.newFollowers(parts.followed); err != nil {
		return nil, err
	}
	if err := h.newBackup(ctx, parts.bucket); err != nil {
		return nil, err
	}
	h.search = search.New(h.store, search.Options{})
	return h, nil
}

func (h *host) apiOptions(s *config.Settings, parts hostParts, log *slog.Logger) api.Options {
	c := s.Config
	return api.Options{
		Prefix:            c.HTTP.Prefix,
		RelativeLocations: c.HTTP.RelativeURLs,
		Header:            c.HTTP.Headers,
		TagsMax:           c.Tags.MaxTags,
		CatalogMax:        c.Catalog.MaxEntries,
		MaxChunk:          int64(c.HTTP.MaxChunk),
		WhyRefused:        h.writes.WhyRefused,
		Secret:            []byte(c.HTTP.Secret),
		UploadExpiry:      parts.images.UploadExpiry,
		StallTimeout:      s.Storage.StallTimeout,
		Authorize:         authorize(h.authorizer),
		Public:            isPublic(h.authorizer),
		PullsUnknown:      c.Auth.Token != nil,
		Followable:        h.store,
		CheckUpload:       h.checkUpload,
		CheckPull:         checkPull(h.pullRules, h.authorizer, log),
		Host:              parts.url,
		Unavailable:       unavailable,
		Logger:            log,
		Running:           h.countEnvironments,
		DeletedTags:       h.audit != nil,
		Event:             h.onEvent,
		Refused:           func(r *http.Request, e api.Event, reason string) { auditRefusal(h.audit, r, e, reason) },
	}
}

// onEvent reports a pull or a change to the hooks, to the webhooks, and to the audit log.
func (h *host) onEvent(r *http.Request, e api.Event) {
	h.hooks.event(r.Method, e)
	changesImage := !e.Blob && (e.Action == api.ActionPush || e.Action == api.ActionDelete)
	// Send no webhook event for a change of a manifest or a tag, because it would be a duplicate.
	// The image store calls notifyOfChange for these changes, which sends the event.
	if h.notifier != nil && !changesImage {
		h.notifier.Notify(r, e)
	}
	audit(h.audit, r, e)
}

// notifyOfChange sends the webhook event for a change of a manifest or a tag.
func (h *host) notifyOfChange(ctx context.Context, c images.Change) {
	e := api.Event{Action: api.ActionPush, Repository: c.Repository, Digest: c.Digest, Tags: c.Tags, MediaType: c.MediaType, Size: c.Size, User: c.By}
	if c.Deleted {
		e.Action = api.ActionDelete
	}
	var cause *http.Request
	if x := exchangeIn(ctx); x != nil {
		cause = x.request
	}
	h.notifier.Notify(cause, e)
}

// setRules replaces the policies and the trusted keys.
func (h *host) setRules(s *config.Settings, log *slog.Logger) error {
	trust, err := loadTrust(s, log)
	if err != nil {
		return s.InFile(err)
	}
	rules := s.Policy
	if h.authorizer != nil || rules.Access != nil {
		if err := h.authorizer.SetRules(rules.Access); err != nil {
			return err
		}
	}
	h.store.SetRules(rules)
	h.pullRules.Configure(rules, trust)
	h.recordProtections(rules)
	return nil
}

// checkCompatibility returns an error if the stored images need a conversion from an older format,
// or if their origin does not match the configuration. For example, a pull-through cache must not
// serve images that were pushed, or that came from a different upstream registry.
func (h *host) checkCompatibility(ctx context.Context) error {
	if err := upgrade.Check(ctx, h.records); err != nil {
		return err
	}
	return h.store.CheckOrigin(ctx)
}

// start runs the followers and the backup. Call stop after the last request has ended: it backs up
// the remaining changes.
func (h *host) start(ctx context.Context) (stop func()) {
	stopFollowing := h.startFollowers(ctx)
	stopBackup := h.startBackup(ctx)
	return func() {
		stopFollowing()
		stopBackup()
	}
}

// checks returns the checks that refuse requests while the storage is not fit to serve them.
func (h *host) checks() []check { return []check{h.compatible, h.isComplete, h.hasDataFiles} }

// close stops the background work. It does not close the storage.
func (h *host) close() {
	for _, f := range h.closers {
		f()
	}
	// Close the notifier last, because the background work that was stopped above can send events.
	if h.notifier != nil {
		h.notifier.Close()
	}
}

func collectOptions(s *config.Settings, opened *backend.Storage, parts hostParts) gc.Options {
	opt := gc.Options{
		Rate: s.Storage.ReviewRate, Refused: opened.LastRefusal, AwaitPulls: true,
		Expired: func(e gc.Expired) { parts.audit.Write(ExpiredRecord(e)) },
	}
	if w := s.Storage.ReviewWindow; w != nil {
		opt.Window = w.Left
	}
	return opt
}
