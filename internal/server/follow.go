package server

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/images/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// FollowOptions converts the follow section to the options of package follow.
func FollowOptions(c *config.Config, log *slog.Logger) (list []follow.Options, err error) {
	for i := range c.Follow {
		f := &c.Follow[i]
		opt := follow.Options{
			Name: f.Name, Client: mirror.ClientOptions{URL: f.URL, Credentials: followLogin(c, i).credentials()},
			Repositories: f.Repositories, Tags: f.Tags, Into: f.Into, Interval: f.Check, Rate: int64(f.Rate),
			Deletions: f.FollowDeletions, MaxChanged: f.MaxChanged, Logger: log,
			Mirrored: func(repository string) bool {
				first, _, nested := strings.Cut(repository, "/")
				return nested && c.Mirror.Has(first)
			},
		}
		if f.CA != "" {
			if opt.Client.RootCAs, err = x509.SystemCertPool(); err == nil {
				err = credentials.AddCertificates(opt.Client.RootCAs, f.CA)
			}
			if err != nil {
				return nil, fmt.Errorf("follow[%d].ca: %w", i, err)
			}
		}
		list = append(list, opt)
	}
	return list, nil
}

// newFollowers creates the followers. It does not start them; startFollowers does.
func (s *Server) newFollowers(sources []follow.Options) error {
	h := s.host
	if readOnly(s.config) {
		return nil
	}
	for _, opt := range sources {
		opt.Exclusive = s.storage.Cluster == nil && s.storage.Node != nil
		if opt.Client.Credentials != nil {
			opt.Public = func(repository string) bool {
				if h.authorizer == nil {
					return true
				}
				_, public := h.authorizer.May(access.Identity{}, repository, policy.Pull)
				return public
			}
		}
		opt.Changed = func(repository, tag string, d digest.Digest) {
			s.pages.Changed(repository)
			action := policy.Push
			if d == "" {
				action = policy.Delete
			}
			h.audit.Write(access.Record{Action: string(action), User: images.FollowActor(opt.Name), Repository: repository, Tags: []string{tag}, Digest: d})
		}
		f, err := follow.New(h.store, opt)
		if err != nil {
			return fmt.Errorf("follow: %s: %w", opt.Name, err)
		}
		h.followers, h.closers = append(h.followers, f), append(h.closers, f.Close)
	}
	return nil
}

// startFollowers runs the followers in the background. The returned function stop waits until they have ended.
func (h *host) startFollowers(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, f := range h.followers {
		wg.Go(func() { f.Run(ctx) })
	}
	return func() { cancel(); wg.Wait() }
}

// followStatus returns the last known status of each source.
func (h *host) followStatus() (list []follow.Status) {
	for _, f := range h.followers {
		list = append(list, f.Status())
	}
	return list
}

// checkUpload returns a function that refuses an upload to a followed repository before the client sends its
// layers. The function reads the repository's owner only if the configuration's follow section selects the
// repository's name, so that other uploads cost no read. This check is only an optimization, because the store
// refuses the manifest in any case.
func (h *host) checkUpload(c *config.Config) func(context.Context, string) error {
	return func(ctx context.Context, repository string) error {
		if !slices.ContainsFunc(c.Follow, func(f config.FollowedRegistry) bool { return f.Selects(repository) }) {
			return nil
		}
		return h.store.CheckWriter(ctx, repository, "")
	}
}
