// Package operators builds the operators on images from a configuration, so that a local command
// and a running registry behave alike. The caller adds the acting user and the audit log.
package operators

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// Images returns the operator for stored images. cache is the open pull-through cache, or nil.
// unapplied holds the retention rules that the caller knows of, but that store does not apply.
func Images(s *config.Settings, store *images.Store, cache mirror.Cache, unapplied []policy.Retention) imageadmin.Operator {
	return imageadmin.Operator{
		Store:       store,
		IsAdmin:     true, // The registry sets it for each user.
		MirrorSpace: int64(s.Config.Mirror.Space),
		TrailSize:   trail.DirOf(s).Size,
		FullName: func(repository string) (string, bool) {
			if cache == nil {
				return options.FullName(s, repository)
			}
			return options.FullNameIn(cache, repository)
		},
		OtherRetention: func(ctx context.Context, repository string) []*policy.Retention {
			rules := policy.Rules{Retention: unapplied}
			return append(rules.Retained(repository), teamretention.StoredFor(ctx, store.Records(), repository)...)
		},
	}
}

// Mirror returns the operator for a pull-through cache. With a nil cache, it can only list blocks.
func Mirror(s *config.Settings, store *images.Store, cache mirror.Cache) mirroradmin.Operator {
	operator := mirroradmin.Operator{Store: store, Cache: cache, Await: mirror.AwaitBlocks}
	if registries, ok := cache.(*mirror.Registries); ok && s.Config.Mirror.HasDelay() {
		operator.Delayed = registries
	}
	return operator
}
