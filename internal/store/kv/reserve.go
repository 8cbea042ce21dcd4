package kv

import (
	"context"
)

type reserveKey struct{}

type reclaimKey struct{}

// UseReserve returns a context for the writes of an operation whose purpose is to release disk space. A node whose
// disk is full serves these writes from its reserved space. The context must not be used for writes that store
// content.
func UseReserve(ctx context.Context) context.Context {
	if UsesReserve(ctx) {
		return ctx
	}
	return context.WithValue(ctx, reserveKey{}, true)
}

// UsesReserve reports whether ctx was returned by UseReserve, or is derived from such a context.
func UsesReserve(ctx context.Context) bool { return ctx.Value(reserveKey{}) != nil }

// Reclaim is like UseReserve, but for an operation that releases disk space immediately. Such an operation may use
// all of a node's reserved space. In contrast, an operation that releases space only after a grace period must
// leave a part of the reserved space unused.
func Reclaim(ctx context.Context) context.Context {
	if Reclaims(ctx) {
		return ctx
	}
	return context.WithValue(UseReserve(ctx), reclaimKey{}, true)
}

// Reclaims reports whether ctx was returned by Reclaim, or is derived from such a context.
func Reclaims(ctx context.Context) bool { return ctx.Value(reclaimKey{}) != nil }
