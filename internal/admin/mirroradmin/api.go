package mirroradmin

import (
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
)

// This file has the JSON documents that the server and the commands share.

// BlockEntry describes a block of a mirrored image.
type BlockEntry struct {
	Image  string        `json:"image"`            // REPOSITORY, REPOSITORY:TAG, or REPOSITORY@DIGEST
	Digest digest.Digest `json:"digest,omitempty"` // the cached image of a blocked tag, which is blocked too
	Reason string        `json:"reason,omitempty"`
	By     string        `json:"by,omitempty"`
	Since  time.Time     `json:"since,omitzero"` // only in the list of blocks
	// Whether the request has removed the cached image.
	Removed bool `json:"removed,omitempty"` // Operator.Block has removed the cached image
	// Whether an unblock has restored the cached image.
	Restored bool `json:"restored,omitempty"` // Operator.Unblock has restored the cached image
	// The cached images that an unblock could not restore, each with the cause.
	NotRestored []string `json:"not_restored,omitempty"`
	// A manifest that refers to the blocked content, which therefore stays but is not served.
	NeededBy string `json:"needed_by,omitempty"`
}

func entryOf(b denylist.Entry) BlockEntry {
	return BlockEntry{Image: b.Image, Digest: b.Digest, Reason: b.Reason, By: b.By, Since: b.Since.UTC().Truncate(time.Second)}
}

// Repository returns the repository that the block names.
func (e BlockEntry) Repository() string {
	name, _, _ := strings.Cut(e.Image, "@")
	name, _, _ = strings.Cut(name, ":")
	return name
}

// BlockResult describes the outcome of a block.
type BlockResult struct {
	BlockEntry
	Running []string `json:"running,omitempty"` // the environments that run the image
	Notices []string `json:"notices,omitempty"` // names the tags that now skip their delay, and the failed checks
}

// BlockList lists blocks, sorted by image.
type BlockList struct {
	Blocked []BlockEntry `json:"blocked"`
}

// WaitingList lists the images that delayed tags do not serve yet.
type WaitingList struct {
	Images  []delay.Image `json:"images"`
	Notices []string      `json:"notices,omitempty"` // names the tags that skip their delay, and counts the hidden images
}

// ReleasedImage describes an image whose delay was ended.
type ReleasedImage struct {
	Image       string        `json:"image"` // REPOSITORY:TAG
	Digest      digest.Digest `json:"digest"`
	Downloading bool          `json:"downloading,omitempty"` // the image is released, but its download has not finished yet
}

// String describes the result in words.
func (r *ReleasedImage) String() string {
	if r.Downloading {
		return r.Image + " will serve " + string(r.Digest) + " as soon as it is downloaded"
	}
	return r.Image + " now serves " + string(r.Digest)
}
