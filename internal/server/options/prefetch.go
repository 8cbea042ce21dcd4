package options

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// OpenMirror returns the configured pull-through cache, for tools that run alongside the registry.
// It fails if no mirror is configured.
func OpenMirror(s *config.Settings, store *images.Store, log *slog.Logger) (mirror.Cache, error) {
	c := s.Config
	isProxy := c.Proxy.RemoteURL != ""
	if !isProxy && len(c.Mirror.Registries) == 0 {
		return nil, ErrNoMirror
	}
	// A tool must not move a tag that the registry would hold.
	rules := pullrules.New(store, pullrules.Options{Mirrored: func(string) bool { return true }, IsProxy: isProxy})
	if len(c.Policy.Pull) > 0 {
		trust, _, err := TrustStore(c)
		if err != nil {
			return nil, s.InFile(err)
		}
		rules.Configure(s.Policy, trust)
	}
	if isProxy {
		opt := Proxy(s, log)
		opt.Rules = rules
		return mirror.New(store, opt)
	}
	upstreams := MirroredRegistries(c, mirrorcache.New(store, Cache(c)), log)
	for i := range upstreams {
		upstreams[i].Rules = rules
	}
	return mirror.NewRegistries(store, upstreams)
}

// ErrNoMirror is the error of OpenMirror for a configuration without upstreams.
var ErrNoMirror = errors.New("this registry is not a mirror; give a --config with an upstream in mirror.registries; " +
	"if it runs with serve --mirror NAMES, set REGISTRY_MIRROR_REGISTRIES=NAMES")

// FullName returns the name under which a repository is stored, and reports whether the repository
// is mirrored. For example, docker.io/alpine is stored as docker.io/library/alpine.
func FullName(s *config.Settings, repository string) (name string, mirrored bool) {
	discard := slog.New(slog.DiscardHandler)
	switch c := s.Config; {
	case c.Proxy.RemoteURL != "":
		if m, err := mirror.New(nil, Proxy(s, discard)); err == nil {
			defer m.Close()
			return FullNameIn(m, repository)
		}
	case len(c.Mirror.Registries) > 0:
		if r, err := mirror.NewRegistries(nil, MirroredRegistries(c, nil, discard)); err == nil {
			defer r.Close()
			return FullNameIn(r, repository)
		}
	}
	return repository, false
}

// FullNameIn is FullName for a cache that is already open.
func FullNameIn(cache mirror.Cache, repository string) (name string, mirrored bool) {
	name, err := cache.Mirrored(repository)
	if registries, ok := cache.(*mirror.Registries); ok {
		name = registries.FullName(context.Background(), repository) // It may no longer be mirrored.
	}
	return name, err == nil
}

// listedImages returns the images that eviction must skip.
func listedImages(c *config.Config) (listed []images.ImageRef) {
	pulls, _ := Prefetched(c) // A registry does not start with an invalid list.
	for _, p := range pulls {
		p.Tag = cmp.Or(p.Tag, "latest")
		listed = append(listed, p.ImageRef)
	}
	return listed
}

// Prefetched parses mirror.images, the list of images to pull in advance, with their stored names.
func Prefetched(c *config.Config) ([]mirror.Pull, error) {
	platforms, err := mirror.ParsePlatforms(c.Mirror.Platforms)
	if err != nil {
		return nil, fmt.Errorf("mirror.platforms: %w", err)
	}
	if len(c.Mirror.Images) == 0 {
		return nil, nil
	}
	if len(c.Mirror.Registries) == 0 {
		return nil, errors.New("mirror.images needs the images' registries in mirror.registries")
	}
	registries, err := mirror.NewRegistries(nil, MirroredRegistries(c, nil, slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, fmt.Errorf("mirror.registries: %w", err)
	}
	defer registries.Close()
	list := make([]mirror.Pull, 0, len(c.Mirror.Images))
	for i, name := range c.Mirror.Images {
		image, err := mirror.ParseImage(name)
		if err == nil {
			image.Repository, err = registries.Mirrored(image.Repository)
		}
		if err != nil {
			return nil, fmt.Errorf("mirror.images[%d]: %w", i, err)
		}
		list = append(list, mirror.Pull{ImageRef: image, Platforms: platforms})
	}
	return list, nil
}
