package pages

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
)

// commandOperator returns the operator for the pages and the JSON API.
func commandOperator(h *registry.Registry) imageadmin.Operator {
	operator := imageadmin.Operator{Store: h.Images, Collector: h.Collector, MirrorSpace: int64(h.Settings.Config.Mirror.Space)}
	operator.OtherRetention = func(ctx context.Context, repository string) []*policy.Retention {
		return teamretention.StoredFor(ctx, h.Records, repository)
	}
	if cache := h.MirrorOperator().Cache; cache != nil {
		operator.FullName = func(repository string) (string, bool) {
			if name, err := cache.Mirrored(repository); err == nil {
				return name, true
			}
			return repository, false
		}
	}
	return operator
}
