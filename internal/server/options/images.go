package options

import (
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// Images returns the options for package images. Every command that opens the image store must use
// this function, so that it treats the store in the same way as the server does.
func Images(s *config.Settings, log *slog.Logger) (opt images.Options, err error) {
	opt = images.Options{Rules: s.Policy, Logger: log, Grace: s.Storage.KeepDeleted, ReadOnly: ReadOnly(s.Config)}
	if s.Config.Proxy.RemoteURL != "" {
		opt.Origin = remote.Origin(s.Config.Proxy.RemoteURL)
	}
	opt.UploadExpiry = uploadExpiry(s.Config)
	opt.Validation, err = validation(s.Config)
	return opt, err
}

func validation(c *config.Config) (v images.Validation, err error) {
	given := c.Validation
	// Disable the validation of manifests for a pull-through cache, because its manifests can refer
	// to content that is not stored yet. The cache stores a manifest before its layers. It also
	// stores an index without its images, and fetches each image only when a client pulls it.
	v.Disabled = given.Disabled || c.Proxy.RemoteURL != ""
	compile := func(key string, patterns []string) (list []*regexp.Regexp) {
		for _, p := range patterns {
			r, cerr := regexp.Compile(p)
			if cerr != nil {
				err = errors.Join(err, fmt.Errorf("validation.manifests.urls.%s: %w", key, cerr))
				continue
			}
			list = append(list, r)
		}
		return list
	}
	v.AllowURLs, v.DenyURLs = compile("allow", given.Manifests.URLs.Allow), compile("deny", given.Manifests.URLs.Deny)
	v.Platforms = given.Manifests.Indexes.Platforms
	for _, p := range given.Manifests.Indexes.PlatformList {
		v.List = append(v.List, images.Platform{OS: p.OS, Architecture: p.Architecture})
	}
	return v, err
}

// ReadOnly reports whether the configuration puts the registry into read-only mode.
func ReadOnly(c *config.Config) bool { return c.Storage.Maintenance.ReadOnly.Enabled }

// uploadExpiry returns how long an idle upload can be resumed, which is the setting
// storage.maintenance.uploadpurging.age. A result of 0 makes package images use its default. If
// purging is disabled, the result is 100 years.
func uploadExpiry(c *config.Config) time.Duration {
	if p := c.Storage.Maintenance.UploadPurging; p.Enabled {
		return p.Age
	}
	return 100 * 365 * 24 * time.Hour
}
