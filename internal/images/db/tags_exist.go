package db

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// AllTagsExist reports, for each review (a scheduled check for garbage) of a manifest, whether
// every tag that ever pointed to the manifest still exists. That is true of nearly all manifests,
// so a search for deleted tags can rule them out with two batches of reads. After a failure, the
// result is false, so that the caller examines the manifest by itself and gets the error there.
func (db *DB) AllTagsExist(ctx context.Context, reviews []Review) []bool {
	lists := make([]string, len(reviews))
	for i, review := range reviews {
		lists[i] = BackrefList(review.Repository, review.Digest)
	}
	type tagOf struct {
		name   string
		review int // an index into reviews
	}
	var tags []tagOf
	var keys []string
	exist := make([]bool, len(reviews))
	err := db.records.EachList(ctx, lists, func(i int, backrefs *store.List) error {
		exist[i] = len(keys)+backrefs.Len() <= maxTagsRead
		if !exist[i] {
			return nil
		}
		for e := range backrefs.All() {
			if _, tag, err := ParseBackref(e.Name); err == nil && tag != "" {
				tags = append(tags, tagOf{tag, i})
				keys = append(keys, TagKey(reviews[i].Repository, tag))
			}
		}
		return nil
	})
	if err != nil {
		return make([]bool, len(reviews))
	}
	records, err := db.records.ReadAll(ctx, keys...)
	if err != nil {
		return make([]bool, len(reviews))
	}
	for i, tag := range tags {
		if t, err := ParseTag(reviews[tag.review].Repository, tag.name, records[i]); err != nil || t.Digest == "" {
			exist[tag.review] = false
		}
	}
	return exist
}

// maxTagsRead limits the memory of AllTagsExist. Its result is false for a manifest whose tags do
// not fit any more.
const maxTagsRead = 4 * store.BulkReads
