package gc

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// uses summarizes the back-references of a link or a blob.
type uses struct {
	current bool // a record needs the object; the other fields are then incomplete
	// announced is the time of the newest back-reference whose record a push may still write.
	announced format.Timestamp
	// deleted is the time of the latest deletion that an undelete may still reverse.
	deleted format.Timestamp
	// manifests lists the deleted manifests that refer to a link, and are not erased yet.
	manifests []digest.Digest
}

// addAbsent adds a back-reference whose record, which may be nil, does not need the object now.
func (u *uses) addAbsent(backref format.ListEntry, rec *format.Record) {
	if !db.Superseded(rec, backref.Timestamp) {
		u.announced = max(u.announced, backref.Timestamp)
	}
}

// linkUses reads from all groups which manifests refer to a link.
func (r *collection) linkUses(ctx context.Context, review db.Review) (u uses, err error) {
	backrefs, err := r.records.ListEverywhere(ctx, db.BackrefList(review.Repository, review.Digest))
	if err != nil {
		return u, err
	}
	for e := range backrefs.ByAge() {
		d, tag, err := db.ParseBackref(e.Name)
		if e.Dropped() || tag != "" {
			continue
		}
		if err != nil {
			return uses{current: true}, nil //nolint:nilerr // a back-reference that a newer release wrote may still need the link
		}
		rec, err := r.records.ReadEverywhere(ctx, db.ManifestKey(review.Repository, d))
		if err != nil || db.Visible(rec) || db.Revivable(rec) {
			return uses{current: true}, err
		}
		u.addAbsent(e, rec)
		switch {
		case db.Restorable(rec):
			u.deleted = max(u.deleted, rec.Mtime)
			u.manifests = append(u.manifests, d)
		case rec != nil && rec.State != format.StateTombstone: // a push may repair a damaged manifest
			u.announced = max(u.announced, rec.Mtime)
		}
	}
	return u, nil
}

// blobUses reads from all groups which repositories link to a blob. A condemned link counts,
// because a push can revive it.
func (r *collection) blobUses(ctx context.Context, d digest.Digest) (u uses, err error) {
	backrefs, err := r.records.ListEverywhere(ctx, db.BlobBackrefList(d))
	if err != nil {
		return u, err
	}
	for e := range backrefs.ByAge() {
		if e.Dropped() {
			continue
		}
		link, err := r.records.ReadEverywhere(ctx, db.LinkKey(e.Name, d))
		if err != nil {
			return u, err
		}
		if link != nil && link.State != format.StateTombstone {
			return uses{current: true}, nil
		}
		u.addAbsent(e, link)
		if link != nil && link.Attrs[db.AttrPurged] == nil {
			u.deleted = max(u.deleted, link.Mtime)
		}
	}
	return u, nil
}
