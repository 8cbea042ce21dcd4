package ops

import "github.com/elliptics-registry/elliptics-registry/internal/admin/mirroradmin"

// These are the operations on the pull-through cache.
var (
	Waiting = Query[None, *mirroradmin.WaitingList]{"waiting"}
	Block   = Op[BlockRequest, *mirroradmin.BlockResult]{"mirror/block"}
	Unblock = Op[MirroredImage, *mirroradmin.BlockEntry]{"mirror/unblock"}
	Release = Op[MirroredImage, *mirroradmin.ReleasedImage]{"mirror/release"}
)

// MirroredImage names a repository, tag, or digest of an upstream registry.
type MirroredImage struct {
	// The image of a block, or REPOSITORY:TAG or REPOSITORY:TAG@DIGEST for a release.
	Image string `json:"image" param:"required"`
}

// BlockRequest describes a new block.
type BlockRequest struct {
	Image  string `json:"image" param:"required"`                                    // REPOSITORY, REPOSITORY:TAG, or REPOSITORY@DIGEST
	Reason string `json:"reason,omitempty" param:"blank" jsonschema:"maxLength=200"` // up to 200 bytes of text for clients that ask for the image
	Yes    bool   `json:"yes,omitempty"`                                             // block the image even if a delayed tag then serves its waiting image at once
	DryRun bool   `json:"dry_run,omitempty"`                                         // only report the notices and the environments
}
