package registry

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullcounts"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamhooks"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/server/webhook"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
	storecheck "github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Registry holds the registry's components that depend on the open storage.
type Registry struct {
	login.Service

	Settings      *config.Settings // the settings of the start
	Storage       *backend.Storage
	PublicURL     *url.URL // the public URL from http.host; nil if that is not set
	API           http.Handler
	Search        *search.Index
	compatible    ready.Check
	Records       *store.Records
	Images        *images.Store
	Collector     *gc.Collector
	TeamRetention *teamretention.Store
	TeamHooks     *teamhooks.Store
	PullCounts    *pullcounts.Counter
	PullRules     *pullrules.Checker
	ScanQueue     *scanwait.Queue
	Logins        login.Methods
	Writes        options.Writes
	MirrorStats   func() mirror.Stats // returns the pull-through cache's statistics; nil without one
	// Mirrors is the pull-through cache for the upstream registries in the configuration's
	// mirror section. It is nil if that section lists none.
	Mirrors *mirror.Registries
	Proxy   *mirror.Mirror // the pull-through cache of the proxy section; nil without one
	// HidesCached reports whether the cache withholds a repository that may be private, or that
	// has pushed images in a public cache. It is nil without a cache.
	HidesCached func(ctx context.Context, repository string) bool
	Challenges  WithheldChallenges
	// Cache limits the disk space that mirrored images use. It is nil if the configuration's mirror
	// section lists no registries, or if the registry is read-only.
	Cache *mirrorcache.Cache
	// Waiting lists the new upstream images that the pull-through cache is holding back: it serves
	// them under their tags only after the configured delay. It is nil if no delay is configured.
	Waiting     func(ctx context.Context, repository string) ([]delay.Image, error)
	Notifier    *webhook.Notifier // sends webhook events
	Followers   []*follow.Follower
	Backup      *bucket.Backup // backs up the registry to its bucket; nil without a bucket
	marks       restoreMarks   // used only without a bucket
	Audit       *access.Audit
	Trail       *trail.Writer // nil without logins, and if log.keep is 0
	AuditSearch *auditsearch.Searcher
	trailDir    trail.Dir
	queueDir    *datadir.LockedDir // holds the webhook events; nil except on Elliptics groups
	// finishTrail stops the trail's maintenance, and uploads the rest. It is nil without Trail.
	finishTrail func(context.Context) error

	served   api.ImageStore // Images, or the cache on top of it
	hooks    Hooks
	unlinked unlinked
	closers  []func()
	created  chan struct{} // closed when New has succeeded
	log      *slog.Logger

	// Files writes the files that protect the data directory from commands and later starts.
	Files       *datadir.Keeper
	publicCache exposure.Upstreams
	// savedSettings is the part of the latest configuration that the backup carries.
	savedSettings atomic.Pointer[layout.Settings]
}

// Hooks tell the server what happens in a registry. They are called only while it serves.
type Hooks struct {
	Event   func(method string, e api.Event) // gets each pull and change of a client
	Changed func(repository string)          // gets each repository that a follower has changed
}

// New creates the registry's components that depend on the opened storage, including a
// pull-through cache if one is configured. It fails if checkCompatibility finds that this registry
// must not serve the stored images.
func New(ctx context.Context, s *config.Settings, parts Parts, opened *backend.Storage, notify Hooks, log *slog.Logger) (_ *Registry, err error) {
	h := &Registry{
		Settings: s, Storage: opened, Records: opened.Store(), PublicURL: parts.publicURL, Logins: parts.logins, Audit: parts.Audit,
		hooks: notify, closers: []func(){parts.logins.Close}, created: make(chan struct{}), log: log,
	}
	h.Writes = options.Writes{Config: s.Config, Suspended: h.suspended}
	defer func() {
		if err != nil {
			h.Close()
		}
	}()
	if h.Images, err = images.New(h.Records, parts.images); err != nil {
		return nil, err
	}
	s.ProtectFormerCache(mirror.NewFormer(h.Images, func() context.Context { return ready.TolerateStale(context.Background(), &s.Storage) }))
	if err := h.attachBucket(s, parts.Bucket, opened); err != nil {
		return nil, err
	}
	h.openTrail(parts.Bucket)
	h.Notifier = h.newNotifier()
	h.Images.Watch(h.notifyOfChange)
	h.Images.WatchIntents(h.notifyOfIntent)
	h.closers = append(h.closers, h.Images.WatchTeamRules(), h.watchDenylist())
	h.Service = login.NewService(&h.Logins, login.Options{
		Settings: s, Records: h.Records, Rules: h.Images.Rules, Secret: h.Images.SharedSecret,
		PublicURL: parts.publicURL, Proxies: parts.Proxies, Audit: h.Audit, Log: log,
	})
	h.TeamRetention = teamretention.New(h.Images, h.Tokens.Teams(), h.Writes.WhyDisabled)
	h.TeamHooks = teamhooks.New(h.Tokens.Teams(), h.Images.Rules, h.Notifier)
	keeper, err := follow.NewKeeper(parts.followed, log)
	if err != nil {
		return nil, err
	}
	h.closers = append(h.closers, keeper.Close)
	h.Collector = gc.New(h.Images, h.collectOptions(keeper))
	h.Tokens.PauseCleanupWhile(h.Collector.Clock().IsPaused)
	h.PullRules = h.newPullRules(parts.Trust)
	h.served, err = h.openMirror(s, parts, opened, log)
	if err != nil {
		return nil, err
	}
	h.closers = append(h.closers, h.Collector.Start())
	if !options.ReadOnly(s.Config) {
		h.closers = append(h.closers, storecheck.StartBackfill(h.Records), storecheck.StartRebalancing(h.Records))
		h.closers = append(h.closers, loop.Start(context.Background(), opened.VerifyDisk), loop.Start(context.Background(), h.Images.RecheckDamage))
		h.closers = append(h.closers, catchup.Start(h.Records, catchup.Options{
			Rate: s.Storage.CatchUpLimit(), Reconnects: opened.Connects,
			Verifies: !s.Storage.SkipsVerification && opened.Node == nil, // VerifyDisk covers an embedded node.
		}))
	}
	h.PullCounts = pullcounts.New(h.Images)
	h.closers = append(h.closers, h.PullCounts.Start())
	h.API = ready.Gate(api.New(h.served, h.apiOptions(s, parts, log)), ready.RequireTrustedClock(h.Collector.Clock()))
	h.compatible = ready.RequireCompatible(h.checkCompatibility, log)
	checking := ready.TolerateStale(ctx, &s.Storage)
	if err := h.checkCompatibility(checking); ready.IsIncompatible(err) {
		return nil, err
	}
	h.Files = datadir.NewKeeper(datadir.Dir{Path: s.Storage.Embedded, IsOwned: h.Storage.OwnsDirectory})
	h.closers = append(h.closers, loop.Start(context.Background(), h.Files.Run))
	h.publicCache = parts.PublicCache
	h.recordProtections(s.Policy)
	h.saveSettings(s)
	ready.LogUnsetClock(log)
	if err := h.newFollowers(parts.followed); err != nil {
		return nil, err
	}
	if err := h.newBackup(ctx, parts.Bucket); err != nil {
		return nil, err
	}
	if !options.ReadOnly(s.Config) {
		h.closers = append(h.closers, loop.Start(context.Background(), h.preloadLedgers))
	}
	h.keepTrail(parts.Bucket)
	h.startWebhooks(ctx)
	h.ScanQueue = scanwait.New(h.Images, scanwait.Options{Mirrored: h.isMirrored, ReadOnly: options.ReadOnly(s.Config)})
	h.closers = append(h.closers, loop.Start(context.Background(), h.ScanQueue.Run))
	h.Search = search.New(h.Images, search.Options{Held: h.ScanQueue.Held, Mirrored: h.isMirrored, Handouts: &h.ScanQueue.Handouts})
	close(h.created)
	return h, nil
}

func (h *Registry) preloadLedgers(ctx context.Context) {
	h.Images.PreloadLedgers(ctx, func() bool { return h.suspended() == "" })
}

func (h *Registry) apiOptions(s *config.Settings, parts Parts, log *slog.Logger) api.Options {
	c := s.Config
	return api.Options{
		Prefix:            c.HTTP.Prefix,
		RelativeLocations: c.HTTP.RelativeURLs,
		Header:            c.HTTP.Headers,
		TagsMax:           c.Tags.MaxTags,
		CatalogMax:        c.Catalog.MaxEntries,
		MaxChunk:          int64(c.HTTP.MaxChunk),
		WhyRefused:        h.Writes.WhyRefused,
		Secret:            []byte(c.HTTP.Secret),
		UploadExpiry:      parts.images.UploadExpiry,
		StallTimeout:      s.Storage.StallTimeout,
		Authorize:         login.Authorize(h.Authorizer),
		Public:            login.IsPublic(h.Authorizer),
		Withholds:         h.HidesCached,
		ChallengeWithheld: h.Challenges.counter(s),
		PullsUnknown:      c.Auth.Token != nil,
		Followable:        followable{h.Images, h},
		Deltas:            c.HTTP.Deltas,
		CheckUpload:       h.checkUpload,
		CheckBlob:         h.checkLayer,
		CheckPull:         h.manifestChecks(log),
		Host:              parts.publicURL,
		Unavailable:       unavailable,
		Logger:            log,
		Running:           h.countEnvironments,
		DeletedTags:       h.Audit != nil,
		Event:             h.onEvent,
		AllStaleReferrers: s.Storage.StaleReads == config.StaleAll,
		CountPull:         h.countPull,
		Refused:           h.auditRefusal,
	}
}

// countPull counts a pull under the name with which the repository is stored.
func (h *Registry) countPull(repository string) { h.PullCounts.Add(h.storedName(repository)) }

func (h *Registry) storedName(repository string) string {
	if h.Proxy != nil {
		repository, _ = h.Proxy.Mirrored(repository) // never fails
	}
	return repository
}

// onEvent reports a pull or a change to the hooks, to the webhooks, and to the audit log.
func (h *Registry) onEvent(r *http.Request, e api.Event) {
	h.hooks.Event(r.Method, e)
	changesImage := !e.Blob && (e.Action == api.ActionPush || e.Action == api.ActionDelete)
	// Send no webhook event for a change of a manifest or a tag, because it would be a duplicate.
	// The image store calls notifyOfChange for these changes, which sends the event.
	if !changesImage {
		h.Notifier.Notify(r, e)
	}
	audit(h.Audit, r, e)
	h.auditPull(r, e)
}

// SetRules replaces the policies, the trusted keys, and the webhooks.
func (h *Registry) SetRules(s *config.Settings, log *slog.Logger) error {
	trust, err := loadTrust(s, log)
	if err != nil {
		return s.InFile(err)
	}
	rules := s.Policy
	h.Settings.ProtectPrivate(rules) // The cache keeps the settings of the start.
	if h.Authorizer != nil || rules.Access != nil {
		if err := h.Authorizer.SetRules(rules.Access); err != nil {
			return err
		}
	}
	h.Images.SetRules(rules)
	h.PullRules.Configure(rules, trust)
	h.Notifier.SetEndpoints(s.Config.Notifications.Endpoints)
	h.recordProtections(rules)
	h.saveSettings(s)
	return nil
}

// checkCompatibility returns an error if the stored images need a conversion from an older format,
// or if their origin does not match the configuration. For example, a pull-through cache must not
// serve images that were pushed, or that came from a different upstream registry.
func (h *Registry) checkCompatibility(ctx context.Context) error {
	if err := upgrade.Check(ctx, h.Records); err != nil {
		return err
	}
	return h.Images.CheckOrigin(ctx)
}

// Start runs the followers and the backup. Call stop after the last request has ended: it backs up
// the remaining changes.
func (h *Registry) Start(ctx context.Context) (stop func()) {
	stopFollowing := h.startFollowers(ctx)
	stopBackup := h.startBackup(ctx)
	return func() {
		stopFollowing()
		stopBackup()
	}
}

// Checks returns the checks that refuse requests while the storage is not fit to serve them.
func (h *Registry) Checks() []ready.Check {
	return []ready.Check{h.compatible, h.isComplete, h.hasDataFiles}
}

// Close stops the background work. It does not close the storage.
func (h *Registry) Close() {
	for _, f := range h.closers {
		f()
	}
	// The background work can send events, and the notifier can write to the trail.
	if h.Notifier != nil {
		h.Notifier.Close()
	}
	if h.queueDir != nil {
		h.queueDir.Close()
	}
	h.closeTrail()
}

// teamRules waits for the end of New, because an outdated copy must not apply its teams' rules.
func (h *Registry) teamRules(ctx context.Context) ([]*gc.TeamRules, error) {
	select {
	case <-h.created:
		return h.TeamRetention.Active(ctx)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (h *Registry) collectOptions(keeper *follow.Keeper) gc.Options {
	s, opened := h.Settings, h.Storage
	opt := gc.Options{
		Rate: s.Storage.ReviewRate, Refused: opened.LastRefusal, Refusals: opened.Single().Refusals, AwaitPulls: true,
		Expired:   func(e gc.Expired) { h.Audit.Write(ExpiredRecord(e)) },
		TeamRules: h.teamRules, KeepsForSource: keeper.Keeps,
	}
	if w := s.Storage.ReviewWindow; w != nil {
		opt.Window = w.Left
	}
	return opt
}
