package transfer

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// The manifests that are read ahead for an index are limited in their number, and in their total
// size in bytes. Further children are admitted one by one.
const (
	maxReadAhead      = 64
	maxReadAheadBytes = store.LargeRead
)

// tooLargeTTL is how long the size of a refused index is remembered. It can shrink, because other
// images may bring some of its layers.
const tooLargeTTL = time.Hour

// readResult is the outcome of reading a manifest from the source.
type readResult struct {
	manifest *images.Manifest
	err      error
}

// admitIndex admits the platforms of an index together. Otherwise, a backlog could fill the disk
// with the first platform of each image, and complete none.
func (im *image) admitIndex(ctx context.Context, d digest.Digest, references []images.Reference) (release func(), err error) {
	// With eviction, an index need not fit on the disk at once.
	if im.copier.opt.Admissions == nil || im.copier.opt.Room != nil {
		return func() {}, nil
	}
	// Registries such as Docker Hub count each read of a platform as a pull.
	tooLarge := &im.copier.opt.Admissions.tooLarge
	key := im.to + "@" + string(d)
	if refusal, ok := tooLarge.Get(key); ok && refusal.needed > im.copier.opt.Free() {
		return nil, refusal
	}
	blobs := im.readChildren(ctx, references)
	if len(blobs) == 0 {
		return func() {}, nil
	}
	missing, _ := im.missingBlobs(ctx, blobs)
	release, err = im.admit(ctx, blobs, missing)
	if refusal, ok := errors.AsType[tooFullError](err); ok {
		tooLarge.Put(key, refusal, tooLargeTTL)
	}
	return release, err
}

// readChildren reads the children that the target lacks into im.readAhead, and returns their
// references. It leaves errors to the copy of each child.
func (im *image) readChildren(ctx context.Context, references []images.Reference) (all []images.Reference) {
	im.readAhead = make(map[digest.Digest]readResult)
	bytes := 0
	for _, child := range references {
		if len(im.readAhead) == maxReadAhead || bytes > maxReadAheadBytes {
			break
		}
		if !child.Manifest || images.CheckDigest(child.Digest) != nil {
			continue
		}
		if isStored, _ := im.Has(ctx, child.Digest); isStored {
			continue
		}
		m, err := im.read(ctx, child.Digest, child.MediaType)
		im.readAhead[child.Digest] = readResult{m, err}
		if isMissing(err) {
			continue
		}
		if err != nil {
			break
		}
		bytes += len(m.Content)
		if _, blobs, err := im.copier.target.References(m.Content, m.MediaType); err == nil {
			all = append(all, blobs...)
		}
	}
	return all
}
