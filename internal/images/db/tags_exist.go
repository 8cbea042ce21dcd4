package db

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// AllTagsExist takes the reviews of several manifests. For each manifest, it reports whether every
// tag that ever pointed to the manifest still exists. A search for deleted tags uses it as a cheap
// filter: it needs only two batches of reads, and the result is true for nearly all manifests.
//
// False means only that the caller must examine the manifest individually. If a read fails,
// AllTagsExist therefore returns false for all manifests instead of an error.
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

// maxTagsRead limits how many tags one call of AllTagsExist reads, to bound its memory. If the tags
// of a manifest might exceed the limit, AllTagsExist reports false for that manifest without
// reading them.
const maxTagsRead = 4 * store.BulkReads
