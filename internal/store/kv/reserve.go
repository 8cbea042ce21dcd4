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

// UsesReserve reports whether a context is marked by UseReserve. Contexts derived from a marked context are marked,
// too.
func UsesReserve(ctx context.Context) bool { return ctx.Value(reserveKey{}) != nil }

// Reclaim is like UseReserve, but for an operation that releases disk space immediately. Such an operation may use
// up the entire reserve. Operations that release space only after a grace period must leave a part of the reserve
// unused.
func Reclaim(ctx context.Context) context.Context {
	if Reclaims(ctx) {
		return ctx
	}
	return context.WithValue(UseReserve(ctx), reclaimKey{}, true)
}

// Reclaims reports whether a context is marked by Reclaim.
func Reclaims(ctx context.Context) bool { return ctx.Value(reclaimKey{}) != nil }
