package kv

import (
	"context"
	"time"
)

type asOfKey struct{}

// maxAge limits how far in the past the result of ReadTime may be, and so how outdated a read may
// be. It must stay far below the tolerated clock skew (format.MaxAhead), because it adds to that
// skew: a process that reads one-second-old state acts as if its clock were one second ahead.
const maxAge = time.Second

// AsOf returns a context for the reads of an operation that began at t. These reads see a
// consistent prefix of all changes, which includes the operation's own writes and every write
// acknowledged before t. They may miss concurrent changes, as if the operation had finished
// earlier. A cluster can then confirm its leader once for the operation instead of once for each
// read.
//
// t must have a monotonic clock reading, as from time.Now.
func AsOf(ctx context.Context, t time.Time) context.Context {
	return context.WithValue(ctx, asOfKey{}, t)
}

// ReadTime returns the point in time up to which a read must be current: the read must see every
// change that was acknowledged before then. The result is the time given to AsOf, but never more
// than maxAge in the past. Without AsOf, the result is the current time.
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
