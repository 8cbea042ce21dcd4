package pages

import (
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/server/operators"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
)

// commandOperator returns the operator for the pages and the JSON API.
func commandOperator(h *registry.Registry) imageadmin.Operator {
	operator := operators.Images(h.Settings, h.Images, h.MirrorOperator().Cache, nil)
	operator.Collector = h.Collector
	return operator
}
