package kv

import (
	"context"
)

// Priority says how much of a full disk's reserved space the writes of an operation may use.
type Priority uint8

const (
	// PriorityNormal writes fail on a full disk. All writes that store content have this priority.
	PriorityNormal Priority = iota
	// PriorityReserve may use a part of the reserved space. It is for operations that free space
	// only after a grace period, such as deleting an image, and for other operations that must work
	// on a full disk, such as revoking a token.
	PriorityReserve
	// PriorityReclaim is for operations that release space immediately. Such writes may use more
	// of the reserved space than writes with PriorityReserve.
	PriorityReclaim
)

type priorityKey struct{}

// PriorityOf returns the priority of the writes that are made with ctx.
func PriorityOf(ctx context.Context) Priority {
	p, _ := ctx.Value(priorityKey{}).(Priority)
	return p
}

// UseReserve returns a context whose writes have at least PriorityReserve.
func UseReserve(ctx context.Context) context.Context { return raisePriority(ctx, PriorityReserve) }

// Reclaim returns a context whose writes have PriorityReclaim.
func Reclaim(ctx context.Context) context.Context { return raisePriority(ctx, PriorityReclaim) }

func raisePriority(ctx context.Context, p Priority) context.Context {
	if PriorityOf(ctx) >= p {
		return ctx
	}
	return context.WithValue(ctx, priorityKey{}, p)
}

// UsesReserve reports whether the writes that are made with ctx may use reserved space.
func UsesReserve(ctx context.Context) bool { return PriorityOf(ctx) >= PriorityReserve }

// Reclaims reports whether the writes that are made with ctx may use all of the reserved space.
func Reclaims(ctx context.Context) bool { return PriorityOf(ctx) == PriorityReclaim }
