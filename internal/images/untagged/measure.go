package untagged

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Amount describes the number and size of untagged images, on all pages.
type Amount struct {
	Images int   `json:"images"`
	Bytes  int64 `json:"bytes"` // the bytes that no other image of the repository uses
}

// repositoryBatch limits how many repositories have their lists in memory at once.
const repositoryBatch = 256

// Measure returns the amount of untagged images in each repository. It reads every tag, and the
// manifests of each repository in which any manifest lacks a tag.
func Measure(ctx context.Context, s *images.Store, repositories ...string) (amounts []Amount, err error) {
	for batch := range slices.Chunk(repositories, repositoryBatch) {
		var keys []string
		for _, name := range batch {
			keys = append(keys, db.ManifestsList(name), db.TagsList(name))
		}
		lists, err := s.DB().Records().ListAll(ctx, keys...)
		if err != nil {
			return nil, err
		}
		var names []tagName
		for i, repository := range batch {
			for e := range lists[2*i+1].All() {
				names = append(names, tagName{repository, e.Name})
			}
		}
		tags, err := readTags(ctx, s, names)
		if err != nil {
			return nil, err
		}
		for i, name := range batch {
			g, err := readGraph(ctx, s, name, lists[2*i], tags[name], false)
			if err != nil {
				return nil, err
			}
			amounts = append(amounts, g.total())
		}
	}
	return amounts, nil
}

type tagName struct{ repository, tag string }

// readTags returns tags by repository, without their histories. Small repositories share a request.
func readTags(ctx context.Context, s *images.Store, names []tagName) (map[string][]*db.Tag, error) {
	tags := make(map[string][]*db.Tag)
	for batch := range slices.Chunk(names, store.BulkReads) {
		keys := make([]string, len(batch))
		for i, n := range batch {
			keys[i] = db.TagKey(n.repository, n.tag)
		}
		records, err := s.DB().Records().ReadAll(ctx, keys...)
		if err != nil {
			return nil, err
		}
		for i, n := range batch {
			t, err := db.ParseTag(n.repository, n.tag, records[i])
			if err != nil {
				return nil, err
			}
			tags[n.repository] = append(tags[n.repository], &db.Tag{Name: t.Name, TagChange: t.TagChange})
		}
	}
	return tags, nil
}
