package registry

import (
	"fmt"
	"log/slog"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/login"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// Parts holds the registry's components and options that can be created from the configuration
// alone, before the storage is opened.
type Parts struct {
	images    images.Options
	logins    login.Methods
	Trust     *signature.TrustStore
	Audit     *access.Audit
	Proxies   observe.TrustedProxies
	publicURL *url.URL // the public URL from http.host; if nil, each request's host is used

	prefetched []mirror.Pull
	followed   []follow.Options
	Bucket     *layout.Bucket // the S3 bucket for backups and eviction; nil if none is configured

	// PublicCache is set by the caller, who knows the address on which the registry listens.
	PublicCache exposure.Upstreams
}

// NewParts creates the registry's components that do not need the storage. It fails if the
// configuration is unusable.
func NewParts(s *config.Settings, log *slog.Logger) (p Parts, err error) {
	defer func() { err = s.InFile(err) }()
	c := s.Config
	if p.Proxies, err = observe.NewTrustedProxies(&s.Config.HTTP); err != nil {
		return p, err
	}
	if p.images, err = options.Images(s, log); err != nil {
		return p, err
	}
	if p.prefetched, err = options.Prefetched(c); err != nil {
		return p, err
	}
	if p.followed, err = options.Follow(c, log); err != nil {
		return p, err
	}
	if err := options.CheckCAs(c); err != nil {
		return p, err
	}
	if p.Bucket, err = options.Bucket(s); err != nil {
		return p, err
	}
	if p.Trust, err = loadTrust(s, log); err != nil {
		return p, err
	}
	options.WarnAboutLogins(c, log)
	if p.logins, err = login.NewMethods(c, log); err != nil {
		return p, err
	}
	// With access rules, a registry that serves plain HTTP to other machines needs http.host, to
	// tell clients where to log in. The configuration file was already checked for this, but the
	// flag --listen may have changed http.addr since then.
	if s.Policy.Access != nil && config.NeedsHost(c) {
		return p, fmt.Errorf("http.host: missing; with policy.access, clients of %s need this setting to log in", c.HTTP.Addr)
	}
	if p.Audit, err = access.OpenAudit(c.Log.Audit, log); err != nil {
		return p, err
	}
	if c.HTTP.Host != "" {
		if p.publicURL, err = url.Parse(c.HTTP.Host); err != nil {
			return p, fmt.Errorf("http.host: %w", err)
		}
	}
	return p, nil
}
