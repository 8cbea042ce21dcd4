package transfer

import (
	"context"

	"github.com/opencontainers/go-digest"
)

// PurgedPolicy determines what a Copier does with content that was purged from the target
// repository.
type PurgedPolicy int

const (
	// SkipPurged refuses purged manifests and blobs.
	SkipPurged PurgedPolicy = iota
	// SkipPurgedManifests refuses purged manifests, but copies purged blobs. It suits copies that
	// run unattended, because a purge removes all layers of an image, and a corrected version of
	// that image usually needs some of these layers again.
	SkipPurgedManifests
	// CopyPurged copies purged content like any other.
	CopyPurged
)

// checkNotPurged fails with images.ErrPurged if the Copier's policy refuses a manifest or blob.
func (r *Repository) checkNotPurged(ctx context.Context, d digest.Digest, isManifest bool) error {
	if p := r.copier.opt.Purged; p == CopyPurged || p == SkipPurgedManifests && !isManifest {
		return nil
	}
	return r.copier.target.CheckNotPurged(ctx, r.to, d)
}
