package images

import "context"

type inParts struct{}

// WithParts returns a context that tells Blob.Reader that the client downloads the blob as several
// concurrent range requests. The client therefore needs the entire blob, not only the range of this
// request.
func WithParts(ctx context.Context) context.Context { return context.WithValue(ctx, inParts{}, true) }

// HasParts reports whether WithParts has marked a context, which means that the client downloads a
// whole blob as several concurrent range requests.
func HasParts(ctx context.Context) bool { return ctx.Value(inParts{}) != nil }
