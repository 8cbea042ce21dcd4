package images

import (
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// These errors are caused by the client or by missing content. They are wrapped with the name or
// digest concerned. Any other error is a bug or comes from the storage. A storage error wraps
// *quorum.Error (unavailable, full, read-only) or store.ErrBusy (no memory for another upload).
var (
	ErrNameInvalid     = errors.New("invalid repository name")
	ErrTagInvalid      = errors.New("invalid tag")
	ErrNameUnknown     = errors.New("unknown repository")
	ErrBlobUnknown     = errors.New("blob unknown in repository")
	ErrManifestUnknown = errors.New("unknown manifest")
	ErrTagUnknown      = errors.New("unknown tag")
	ErrUploadUnknown   = errors.New("unknown or completed upload")
	ErrDigestInvalid   = errors.New("invalid digest")
	ErrManifestInvalid = db.ErrManifestInvalid
	// ErrDenied means that a policy forbids the request.
	ErrDenied         = db.ErrDenied
	ErrDigestMismatch = errors.New("content does not match the digest")
	// ErrTooLate means that deleted content can no longer be restored.
	ErrTooLate = errors.New("too late to restore")
	// ErrNotDeleted means that there is nothing to undelete.
	ErrNotDeleted = errors.New("nothing to restore")
	// ErrBeingDeleted means that the deletion of a pushed index's child is slow, or was
	// interrupted.
	ErrBeingDeleted = errors.New("is being deleted")
	// ErrTooLarge means that a manifest is larger than Options.MaxManifest.
	ErrTooLarge = errors.New("manifest is too large")
	// ErrPrecondition means that a tag is not in the state that a conditional request requires, for
	// example through PutManifest.IfMatch or PutManifest.IfNoneMatch.
	ErrPrecondition = errors.New("the precondition of the request failed")
)

// OffsetError means that a client sent a part of a chunked upload with an offset that differs from
// the number of bytes stored so far.
type OffsetError struct {
	Want int64 // the number of bytes stored, which is the offset that the next part must have
	Got  int64
}

func (e *OffsetError) Error() string {
	return fmt.Sprintf("part begins at byte %d, but the upload has %d bytes", e.Got, e.Want)
}

// MissingError means that a manifest refers to blobs or children that the repository does not have.
// The OCI specification requires one MANIFEST_BLOB_UNKNOWN error for each missing digest.
type MissingError struct {
	Digests     []digest.Digest
	HasPlatform bool // one of them is a platform of an index
}

func (e *MissingError) Error() string {
	return fmt.Sprintf("manifest refers to %d blobs or manifests missing in this repository, first %s", len(e.Digests), e.Digests[0])
}

// InUseError means that something to be deleted is still in use.
type InUseError struct {
	Digest digest.Digest // the blob or manifest to be deleted
	User   string        // the tag, or the digest of the manifest or index, that refers to Digest, or UnfinishedPush
	// Pending is true if only a push that may still be in progress uses Digest. User then names
	// nothing that exists, so it must not be shown.
	Pending bool
}

// UnfinishedPush is the InUseError.User of a manifest whose own push is slow, or was interrupted.
const UnfinishedPush = "(unfinished push)"

func (e *InUseError) Error() string {
	if e.User == UnfinishedPush {
		return fmt.Sprintf("%s is being pushed: try again later; an interrupted push expires after %.0f minutes", e.Digest, db.PendingUseTimeout.Minutes())
	}
	if e.Pending {
		return fmt.Sprintf("%s is listed by a manifest whose push may be in progress: try again later; an interrupted push expires after %.0f minutes",
			e.Digest, db.PendingUseTimeout.Minutes())
	}
	return fmt.Sprintf("%s is used by manifest %s: delete that first", e.Digest, e.User)
}
