package server

import (
	"github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// mirrorOperator returns the operator for the routes that block and release mirrored images.
func (h *host) mirrorOperator() mirroradmin.Operator {
	operator := mirroradmin.Operator{Store: h.store, Await: mirror.AwaitBlocks}
	switch {
	case h.proxy != nil:
		operator.Cache = h.proxy
	case h.registries != nil:
		operator.Cache = h.registries
	}
	if h.waiting != nil {
		operator.Delayed = h.registries
	}
	return operator
}
