package db

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// ReadBlob reads the record that links a blob to a repository, and the blob's own record, with one
// request to each group.
func (db *DB) ReadBlob(ctx context.Context, repository string, d digest.Digest) (link, blob *format.Record, err error) {
	both, err := db.records.ReadAll(ctx, LinkKey(repository, d), BlobKey(d))
	if err != nil {
		return nil, nil, err
	}
	return both[0], both[1], nil
}

// Announce tells garbage collection that a repository is about to get a blob. It adds the
// repository to the blob's back-references, and schedules a review of the blob's link. It must be
// called before every write of a link.
func (db *DB) Announce(ctx context.Context, repository string, d digest.Digest) error {
	return db.records.AppendAll(ctx, db.Announcement(db.records.Now(), repository, d, format.ContentID{})...)
}

// AnnounceAndLink performs the writes of Announce, and then links the blob to the repository. A
// cluster commits all of these writes as one log entry.
//
// Garbage collection may already have marked the blob for deletion, and the new link does not clear
// that mark. The caller must therefore read the blob's record afterwards, and pass it to KeepBlob.
func (db *DB) AnnounceAndLink(ctx context.Context, repository string, d digest.Digest, actor string) error {
	announce := store.Step{Appends: db.Announcement(db.records.Now(), repository, d, format.ContentID{})}
	link := store.Step{Records: []*format.Record{NewLink(repository, d, db.records.Now(), actor)}}
	return db.records.WriteSteps(ctx, announce, link)
}

// Announcement returns the list entries that must precede a link: the blob's back-reference to the
// repository, and the review of the link.
func (db *DB) Announcement(ts format.Timestamp, repository string, d digest.Digest, content format.ContentID) []store.Entries {
	return []store.Entries{
		{List: BlobBackrefList(d), Entries: []format.ListEntry{format.Add(repository, ts)}},
		db.ReviewEntries(ts, Review{Kind: ReviewLink, Repository: repository, Digest: d, Content: content}),
	}
}

// Attributes of records.
const (
	attrBy         = "by"
	AttrRepository = "repository"
	AttrDigest     = "digest"
	AttrManifest   = "manifest"
	AttrHash       = "hash:" // on an upload: the saved state of its hash; the algorithm's name follows the colon
	AttrStarted    = "started"
	AttrPurged     = "purged"   // on a tombstone: who removed the record beyond the reach of an undelete
	AttrRefused    = "refused"  // on a manifest's tombstone: its push was refused, so it never existed
	AttrMirrored   = "mirrored" // on a manifest's tombstone: it was mirrored from an upstream registry
	attrExpired    = "expired"  // on a deleted manifest: a retention rule deleted it
	AttrVersion    = "version"  // on a deleted manifest: the timestamp of the deleted version
	AttrParts      = "parts"    // on a purged manifest's tombstone: its blobs and children, in JSON
	AttrReleased   = "released" // on a purged index's tombstone: its remaining platforms are not orphans
)
