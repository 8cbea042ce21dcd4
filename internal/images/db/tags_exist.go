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
	type tagName struct{ repository, tag string }
	var tags []tagName
	// A moving tag has pointed to many manifests, and its history is costly to parse.
	reviewsOf := make(map[tagName][]int)
	examined := 0
	var keys []string
	exist := make([]bool, len(reviews))
	err := db.records.EachList(ctx, lists, func(i int, backrefs *store.List) error {
		exist[i] = examined+backrefs.Len() <= maxTagsRead
		if !exist[i] {
			return nil
		}
		for e := range backrefs.All() {
			_, tag, err := ParseBackref(e.Name)
			if err != nil || tag == "" {
				continue
			}
			name := tagName{reviews[i].Repository, tag}
			if reviewsOf[name] == nil {
				tags = append(tags, name)
				keys = append(keys, TagKey(name.repository, tag))
			}
			reviewsOf[name] = append(reviewsOf[name], i)
			examined++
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
	for i, name := range tags {
		if t, err := ParseTag(name.repository, name.tag, records[i]); err != nil || t.Digest == "" {
			for _, review := range reviewsOf[name] {
				exist[review] = false
			}
		}
	}
	return exist
}

// maxTagsRead limits how many tags one call of AllTagsExist reads, to bound its memory. If the tags
// of a manifest might exceed the limit, AllTagsExist reports false for that manifest without
// reading them.
const maxTagsRead = 4 * store.BulkReads
