package db

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ReadBlob reads a repository's link of a blob, and the blob's record, with
// one request to each group.
func (db *DB) ReadBlob(ctx context.Context, repository string, d digest.Digest) (link, blob *format.Record, err error) {
	both, err := db.records.ReadAll(ctx, LinkKey(repository, d), BlobKey(d))
	if err != nil {
		return nil, nil, err
	}
	return both[0], both[1], nil
}

// Announce must precede every write that gives a repository a blob: it adds the
// repository to the blob's users and schedules a review of the link. from is
// the record that the content was sent for, if that was not the blob.
func (db *DB) Announce(ctx context.Context, ts format.Timestamp, repository string, d digest.Digest, content format.ContentID, from string) error {
	return Concurrently(
		func() error {
			return db.records.AppendAll(ctx,
				store.Entries{List: BlobBackrefList(d), Entries: []format.ListEntry{format.Add(repository, ts)}},
				db.ReviewEntries(ts, Review{Kind: ReviewLink, Repository: repository, Digest: d, Content: content}),
			)
		},
		func() error {
			if from == "" || content == (format.ContentID{}) {
				return nil
			}
			return db.records.Own(ctx, content, ts, from, BlobKey(d))
		},
	)
}

// Attributes of records.
const (
	attrBy         = "by"
	AttrRepository = "repository"
	AttrDigest     = "digest"
	AttrManifest   = "manifest"
	AttrHash       = "hash:" // followed by the algorithm: the state of the hash so far
	AttrStarted    = "started"
	AttrPurged     = "purged"   // of a tombstone: removed without a grace period
	AttrRefused    = "refused"  // of the tombstone of a manifest that never existed
	AttrMirrored   = "mirrored" // of the tombstone of a manifest: see WasMirrored
	attrExpired    = "expired"  // of a deleted manifest: a retention rule deleted it
	AttrVersion    = "version"  // of a deleted manifest: see DeletedVersion
)
