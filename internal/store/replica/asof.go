package replica

import (
	"context"
	"time"
)

type asOfKey struct{}

// maxAge bounds how stale a read may be. A stale read has the same effect as a clock that is ahead,
// so the bound must stay far below the tolerated clock skew.
const maxAge = time.Second

// AsOf returns a context for the reads of an operation that began at t. Together they see one
// order of changes, with the operation's own writes and everything that was acknowledged before t,
// but they may miss what others change in the meantime: as if the operation had been faster. A
// cluster then asks its leader once for the operation, not once for each read.
//
// T must have a monotonic reading, as from time.Now.
func AsOf(ctx context.Context, t time.Time) context.Context {
	return context.WithValue(ctx, asOfKey{}, t)
}

// ReadTime returns the time before which a read must see all acknowledged changes: that of AsOf,
// but at most a second ago; by default now.
func ReadTime(ctx context.Context) time.Time {
	now := time.Now()
	t, ok := ctx.Value(asOfKey{}).(time.Time)
	switch {
	case !ok:
		return now
	case now.Sub(t) > maxAge:
		return now.Add(-maxAge)
	}
	return t
}
