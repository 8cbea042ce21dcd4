package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"
)

// derivedIDs is how many IDs NamedUpload derives from a name before it uses a random ID.
const derivedIDs = 8

// NamedUpload returns the unfinished upload with a name, or a new upload if there is none. The
// upload's ID is a hash of the name and a counter, so that another process can find the upload and
// resume it. The counter skips the IDs of uploads that have ended, because an ID cannot be used
// twice. The name must not be used in any other repository.
func (s *Store) NamedUpload(ctx context.Context, repository, name string) (Upload, error) {
	for i := range derivedIDs {
		id := digest.FromString(fmt.Sprint(name, " ", i)).Encoded()[:32]
		upload, err := s.Upload(ctx, repository, id)
		if !errors.Is(err, ErrUploadUnknown) && upload.Digest == "" {
			return upload, err
		}
	}
	return Upload{ID: NewUploadID()}, nil
}
