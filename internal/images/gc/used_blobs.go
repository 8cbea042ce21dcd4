package gc

import (
	"context"
	"hash/maphash"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// usedBlobs holds the hashes of the links that existing manifests refer to. collectNow reads the
// recent manifests anyway, and so needs no reads for most reviews of links. A collision only leaves
// a blob to the regular review.
type usedBlobs map[uint64]struct{}

const maxUsedBlobs = 1_000_000

var linkSeed = maphash.MakeSeed()

func hashLink(repository string, d digest.Digest) uint64 {
	return maphash.Comparable(linkSeed, [2]string{repository, string(d)})
}

func (u usedBlobs) has(review db.Review) bool {
	_, ok := u[hashLink(review.Repository, review.Digest)]
	return ok && review.Kind == db.ReviewLink
}

// noteBlobs adds the blobs of an existing manifest to r.usedBlobs, unless that is nil or full.
func (r *collection) noteBlobs(ctx context.Context, review db.Review, rec *format.Record) {
	if review.Kind != db.ReviewManifest || r.usedBlobs == nil || len(r.usedBlobs) >= maxUsedBlobs {
		return
	}
	doc, err := r.db.Document(ctx, review.Digest, rec)
	if err != nil {
		return // The blobs are reviewed as usual.
	}
	for _, reference := range doc.References {
		r.usedBlobs[hashLink(review.Repository, reference.Digest)] = struct{}{}
	}
}
