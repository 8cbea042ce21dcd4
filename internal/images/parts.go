package images

import "context"

type inParts struct{}

// WithParts marks a request as one of several concurrent range requests that together download a
// whole blob. The pull-through cache is then more willing to wait for its own download of the blob,
// instead of proxying the range from upstream.
func WithParts(ctx context.Context) context.Context { return context.WithValue(ctx, inParts{}, true) }

// HasParts reports whether WithParts has marked a context, which means that the client downloads a
// whole blob as several concurrent range requests.
func HasParts(ctx context.Context) bool { return ctx.Value(inParts{}) != nil }
