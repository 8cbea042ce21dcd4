package options

import (
	"log/slog"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// Follow converts the configuration's follow section, which lists the registries to copy
// repositories from, to the options of package follow.
func Follow(c *config.Config, log *slog.Logger) (list []follow.Options, err error) {
	deltaTurns := new(transfer.Turns)
	for i := range c.Follow {
		f := &c.Follow[i]
		opt := follow.Options{
			Name: f.Name, Client: remote.ClientOptions{URL: f.URL, Credentials: followLogin(c, i).credentials(), Connections: f.Connections},
			Repositories: f.Repositories, Tags: f.Tags, Into: f.Into, Interval: f.Check, Rate: int64(f.Rate),
			Deletions: f.FollowDeletions, Retention: f.FollowDeletions && f.FollowRetention, MaxChanged: f.MaxChanged, Logger: log,
			Deltas: f.Deltas, DeltaTurns: deltaTurns,
			Mirrored: func(repository string) bool {
				first, _, nested := strings.Cut(repository, "/")
				return nested && c.Mirror.Has(first)
			},
		}
		if opt.Client.RootCAs, err = followLogin(c, i).rootCAs(); err != nil {
			return nil, err
		}
		list = append(list, opt)
	}
	return list, nil
}
