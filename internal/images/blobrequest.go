package images

import (
	"context"

	"github.com/opencontainers/go-digest"
)

// BlobRequest is a client's request for a blob.
type BlobRequest struct {
	Repository string
	Digest     digest.Digest
	// WillRead means that the client is going to read the blob, whatever its size. The pull-through
	// cache then starts the download at once, instead of first asking upstream for the size.
	WillRead bool
}

// RequestBlob looks up a blob for a client. It differs from Blob only in the pull-through cache,
// which fetches a missing blob from upstream.
func (s *Store) RequestBlob(ctx context.Context, r BlobRequest) (*Blob, error) {
	return s.Blob(ctx, r.Repository, r.Digest)
}

// RangeRequest is a request to read a range of a blob.
type RangeRequest struct {
	Offset int64
	Length int64 // if negative, the range extends to the end
	// InParts means that this is one of several concurrent ranges that together download the whole
	// blob. The pull-through cache is then more willing to wait for its own download of the blob,
	// instead of proxying the range from upstream.
	InParts bool
}
