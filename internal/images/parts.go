package images

import (
	"context"

	"github.com/opencontainers/go-digest"
)

type inParts struct{}

// WithParts marks a request as one of several concurrent range requests that together download a
// whole blob. The pull-through cache is then more willing to wait for its own download of the blob,
// instead of proxying the range from upstream.
func WithParts(ctx context.Context) context.Context { return context.WithValue(ctx, inParts{}, true) }

// HasParts reports whether WithParts has marked a context, which means that the client downloads a
// whole blob as several concurrent range requests.
func HasParts(ctx context.Context) bool { return ctx.Value(inParts{}) != nil }

type willRead struct{}

// WithRead marks a request that is going to read the blob d, whatever its size. The pull-through
// cache then starts the download at once, instead of first asking upstream for the size.
func WithRead(ctx context.Context, d digest.Digest) context.Context {
	return context.WithValue(ctx, willRead{}, d)
}

// WillRead reports whether WithRead has marked a context for the blob d.
func WillRead(ctx context.Context, d digest.Digest) bool { return ctx.Value(willRead{}) == d }
