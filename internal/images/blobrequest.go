package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// BlobRequest is a client's request for a blob.
type BlobRequest struct {
	Repository string
	Digest     digest.Digest
	// WillRead means that the client is going to read the blob, whatever its size. The pull-through
	// cache then starts the download at once, instead of first asking upstream for the size.
	WillRead bool
}

// RequestBlob looks up a blob for a client. Unlike Blob, it does not copy inline content, so the
// caller should call Blob.Release. The pull-through cache's method also fetches a missing blob.
func (s *Store) RequestBlob(ctx context.Context, r BlobRequest) (*Blob, error) {
	if err := CheckDigest(r.Digest); err != nil {
		return nil, err
	}
	records, loan, err := s.records.Borrow(ctx, db.LinkKey(r.Repository, r.Digest), db.BlobKey(r.Digest))
	if err != nil {
		return nil, err
	}
	b, err := s.found(ctx, r.Repository, r.Digest, records[0], records[1])
	if err != nil {
		loan.Release()
		return nil, err
	}
	b.loan = loan
	return b, nil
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
