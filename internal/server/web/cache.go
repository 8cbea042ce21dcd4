package web

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// CacheOptions configure the page Cache. With Upstreams, only Measure may be nil.
type CacheOptions struct {
	Upstreams   []config.MirroredRegistry
	Only        bool // see config.Mirror.Only
	Counters    func() mirror.Stats
	Losses      func(ctx context.Context, isVisible func(repository string) bool) (_ []mirror.LossReport, isFull bool, _ error)
	Held        func(context.Context) ([]mirror.HeldTag, error)
	Outage      func(ctx context.Context, upstream string) string
	Measure     func(context.Context) (mirrorcache.Stats, error)
	IsEncrypted func(*http.Request) bool // reports whether clients reach the registry over TLS
}

// CachePage shows whether the pull-through cache works, and how clients use it.
type CachePage struct {
	Upstreams     []CacheUpstream  `json:"upstreams"`
	Usage         *CacheUsage      `json:"usage,omitempty"` // the counters of the machine that answers, since its start
	Clients       []ClientSettings `json:"clients"`
	StrictClients []ClientSettings `json:"strict_clients"` // the settings with which clients never fall back to upstream
	// The tags that the machine that answers keeps at their previous image, because of a pull rule.
	Held          []mirror.HeldTag `json:"held"`
	Withdrawn     []WithdrawnImage `json:"withdrawn"`      // the vanished tags and the refused images
	MoreWithdrawn bool             `json:"more_withdrawn"` // whether the list may lack images that were noticed later

	Example     string `json:"-"` // an image to pull
	Refuses     bool   `json:"-"` // a rule is enforced in the cache, or a block exists
	IsPlainHTTP bool   `json:"-"`
	IsLoopback  bool   `json:"-"` // the address in the settings is useless on other machines
}

// CacheUpstream is an upstream from which the viewer may pull.
type CacheUpstream struct {
	Name  string     `json:"name"`
	Limit *PullLimit `json:"pull_limit,omitempty"` // the limit that the upstream has last reported
	// Why the upstream fails. Only for administrators.
	Outage string `json:"outage,omitempty"` // why it fails; "" if CachePage.Usage is nil
}

// WithdrawnImage is a cached tag that has vanished upstream, or an image that the cache has removed
// because upstream refuses it.
type WithdrawnImage struct {
	Repository      string        `json:"repository"`
	Tag             string        `json:"tag,omitempty"`
	Digest          digest.Digest `json:"digest"`
	RestorableUntil time.Time     `json:"restorable_until,omitzero"` // present if a refusal has removed the image
	// The platforms of a vanished tag that are cached completely.
	Platforms []string `json:"platforms,omitempty"`
	// Absent if eviction treats the image like any other.
	Protection mirrorcache.Protection `json:"protection,omitempty" jsonschema:"enum=listed,enum=evicted-last"`
}

// PullLimit is the rate limit that an upstream has last reported.
type PullLimit struct {
	Total     int `json:"total"`
	Remaining int `json:"remaining"`
}

// CacheUsage holds the counters of mirror.Stats, and the size of the cache.
type CacheUsage struct {
	Hits          int    `json:"hits"`   // manifests and blobs that were served from the cache
	Misses        int    `json:"misses"` // manifests and blobs that were fetched from upstream
	Stale         int    `json:"stale"`  // requests for a tag that got the cached image because upstream failed
	ReceivedBytes int64  `json:"received_bytes"`
	CachedBytes   *int64 `json:"cached_bytes,omitempty"` // absent if the size is unknown
	MaxBytes      int64  `json:"max_bytes,omitempty"`    // the limit mirror.space, if there is one
}

// cache shows the page Cache. Its figures need the same permission as the status.
func (h *Handler) cache(r *route.Request) (*route.Page, error) {
	opt := &h.opt.CachePage
	if len(opt.Upstreams) == 0 {
		return nil, route.NotFound("This registry has no upstreams in mirror.registries.")
	}
	address := url.URL{Scheme: "http", Host: h.host(r.Request)}
	if opt.IsEncrypted(r.Request) {
		address.Scheme = "https"
	}
	v := &CachePage{Upstreams: []CacheUpstream{}, IsPlainHTTP: address.Scheme == "http"}
	v.IsLoopback = address.Hostname() == "localhost" || net.ParseIP(address.Hostname()).IsLoopback()
	var counters mirror.Stats
	if r.Viewer.Admin {
		counters = opt.Counters()
		v.Usage = h.cacheUsage(r.Context(), counters)
	}
	var names []string
	for _, u := range opt.Upstreams {
		if !h.mayPullFrom(r.Viewer, u.Name) {
			continue
		}
		if len(names) == 0 {
			v.Example = u.Example()
		}
		names = append(names, u.Name)
		upstream := CacheUpstream{Name: u.Name}
		for _, limit := range counters.Limits {
			if limit.Registry == u.Name {
				upstream.Limit = &PullLimit{Total: int(limit.Total), Remaining: int(limit.Remaining)}
			}
		}
		v.Upstreams = append(v.Upstreams, upstream)
	}
	if r.Viewer.Admin {
		h.testUpstreams(r.Context(), v.Upstreams)
	}
	v.Clients = clientSettings(address, names)
	v.StrictClients = strictSettings(address, names)
	v.Refuses = h.cacheRefuses(r.Context(), names)
	v.Held = h.heldTags(r.Context(), r.Viewer)
	v.Withdrawn, v.MoreWithdrawn = h.withdrawnImages(r.Context(), r.Viewer)
	return &route.Page{Title: "Cache", Section: "cache", Template: "cache.html", View: v}, nil
}

func (h *Handler) testUpstreams(ctx context.Context, upstreams []CacheUpstream) {
	var tests sync.WaitGroup
	for i := range upstreams {
		tests.Go(func() { upstreams[i].Outage = h.opt.CachePage.Outage(ctx, upstreams[i].Name) })
	}
	tests.Wait()
}

// cacheRefuses reports whether a rule is enforced for one of the upstreams, or a block may exist.
func (h *Handler) cacheRefuses(ctx context.Context, upstreams []string) bool {
	if h.hasPullRules() && slices.ContainsFunc(upstreams, h.opt.PullRules.HasGateWithin) {
		return true
	}
	blocks, err := h.opt.Mirror.Store.StoredDenylist(ctx)
	if err != nil {
		h.opt.Logger.Warn("cannot list the blocked images", "error", err)
		return true
	}
	return !blocks.IsEmpty()
}

// heldTags is empty if the storage fails, like the size in cacheUsage.
func (h *Handler) heldTags(ctx context.Context, v *access.Viewer) []mirror.HeldTag {
	held, err := h.opt.CachePage.Held(ctx)
	if err != nil {
		h.opt.Logger.Warn("cannot list the tags that pull rules hold", "error", err)
		return []mirror.HeldTag{}
	}
	return slices.DeleteFunc(held, func(t mirror.HeldTag) bool { return !v.MayPull(t.Repository) })
}

// cacheUsage omits the size if the storage fails, because the cache still relays pulls then.
func (h *Handler) cacheUsage(ctx context.Context, counters mirror.Stats) *CacheUsage {
	usage := &CacheUsage{Hits: int(counters.Hits), Misses: int(counters.Misses), Stale: int(counters.Stale), ReceivedBytes: int64(counters.Bytes)}
	if h.opt.CachePage.Measure == nil {
		return usage
	}
	space, err := h.opt.CachePage.Measure(ctx)
	usage.MaxBytes = space.Space
	if err != nil {
		h.opt.Logger.Warn("cannot measure the cache", "error", err)
		return usage
	}
	usage.CachedBytes = &space.Bytes
	return usage
}

// withdrawnImages is empty if the storage fails, like the size in cacheUsage.
func (h *Handler) withdrawnImages(ctx context.Context, v *access.Viewer) (list []WithdrawnImage, isCut bool) {
	losses, isFull, err := h.opt.CachePage.Losses(ctx, v.MayPull)
	if err != nil {
		h.opt.Logger.Warn("cannot list the images that upstream has withdrawn", "error", err)
	}
	list = make([]WithdrawnImage, 0, len(losses))
	for _, l := range losses {
		list = append(list, WithdrawnImage{
			Repository: l.Image.Repository, Tag: l.Image.Tag, Digest: l.Image.Digest, RestorableUntil: l.RestorableUntil,
			Platforms: l.Platforms, Protection: l.Protection,
		})
	}
	return list, isFull && len(list) > 0
}

// offersCache reports whether the page Cache has anything to show to the viewer.
func (h *Handler) offersCache(v *access.Viewer) bool {
	return slices.ContainsFunc(h.opt.CachePage.Upstreams, func(u config.MirroredRegistry) bool { return v.Admin || h.mayPullFrom(v, u.Name) })
}

var (
	wildcard     = regexp.MustCompile(`\*+|\?`)
	alternatives = regexp.MustCompile(`\{([^,}]*)[^}]*\}`)
)

// mayPullFrom reports whether the viewer may pull some repository of an upstream. It tries one name
// for each pattern of the rules and of the viewer's token, so an intricate pattern may hide an
// upstream, but none can reveal one.
func (h *Handler) mayPullFrom(v *access.Viewer, upstream string) bool {
	mayPullSample := func(pattern string) bool {
		if !strings.HasPrefix(pattern, upstream+"/") {
			return false
		}
		return v.MayPull(wildcard.ReplaceAllString(alternatives.ReplaceAllString(pattern, "$1"), "x"))
	}
	patterns := []string{upstream + "/*", upstream + "/library/*"}
	if limits := v.Identity.Limits; limits != nil {
		patterns = append(patterns, limits.Repositories...)
	}
	if rules := h.accessRules(); rules != nil {
		for i := range rules.Rules {
			patterns = append(patterns, rules.Rules[i].Repositories...)
		}
	}
	return slices.ContainsFunc(patterns, mayPullSample)
}
