package images

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// unfinishedTags returns the tags that an interrupted undelete has announced for the manifest d,
// but has not written. It returns none unless rec, the manifest's record, is visible.
//
// The back-reference of such a tag is at least as new as rec, and keeps the time of an earlier
// push. That excludes the old tags of an image that was deleted and then pushed under another tag.
func (u *undeletion) unfinishedTags(ctx context.Context, d digest.Digest, rec *format.Record) (tags []*db.Tag, err error) {
	if !db.Visible(rec) {
		return nil, nil
	}
	// A damaged list of a manifest that exists must not prevent the restoration of its index.
	users, err := u.db.Users(store.IgnoreGaps(ctx), db.Majority, db.Object{Repository: u.request.Repository, Digest: d})
	if err != nil {
		return nil, err
	}
	all, err := u.ReadTags(ctx, u.request.Repository, users.Names(db.TagUser))
	if err != nil {
		return nil, err
	}
	for _, t := range all {
		announced, ok := users.Backrefs.Get(db.TagBackref(t.Name))
		isRenewed := ok && announced.Timestamp >= rec.Timestamp && !db.TagSet(announced).Equal(announced.Timestamp.Time())
		if isRenewed && wentWith(t, d) {
			tags = append(tags, t)
		}
	}
	return tags, nil
}

// finishTags sets the unfinished tags of a child or a referrer. It examines each manifest once,
// because thousands of indexes can share a child with as many tags.
func (u *undeletion) finishTags(ctx context.Context, d digest.Digest, rec *format.Record) error {
	if !db.Visible(rec) {
		return nil
	}
	return u.visit(d, false, func() error {
		tags, err := u.unfinishedTags(ctx, d, rec)
		if err != nil {
			return err
		}
		if len(tags) == 0 {
			return nil
		}
		return u.restoreManifest(ctx, d, tags...)
	})
}

// wentWith reports whether t pointed to the manifest d until any deletion of d deleted it.
func wentWith(t *db.Tag, d digest.Digest) bool {
	return t.Digest == "" && t.With == d && len(t.History) > 0 && t.History[0].Digest == d
}
