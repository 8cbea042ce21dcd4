package kv

import (
	"context"
)

type reserveKey struct{}

type reclaimKey struct{}

// UseReserve returns a context for the writes of an operation that frees space. A node whose disk
// is full serves these writes from its reserved space. It must not be used for writes that store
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

// Reclaim is like UseReserve, for an operation that frees space immediately. It may use the last
// part of the reserve, which is not available to operations that free space only after a grace
// period.
func Reclaim(ctx context.Context) context.Context {
	if Reclaims(ctx) {
		return ctx
	}
	return context.WithValue(UseReserve(ctx), reclaimKey{}, true)
}

// Reclaims reports whether a context is marked by Reclaim.
func Reclaims(ctx context.Context) bool { return ctx.Value(reclaimKey{}) != nil }
