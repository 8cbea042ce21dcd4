package images

import (
	"context"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// TagNames are the tags that point to one manifest.
type TagNames struct {
	Names []string // the versions from the highest down, and then the other tags in byte order
	More  bool     // the manifest may have further tags
}

// TagsOf returns the current tags of each manifest. For each manifest, it examines at most limit of
// the tags that have ever pointed to it. It reads no manifest.
func (s *Store) TagsOf(ctx context.Context, repository string, limit int, manifests ...digest.Digest) (map[digest.Digest]TagNames, error) {
	lists := make([]string, len(manifests))
	for i, d := range manifests {
		lists[i] = db.BackrefList(repository, d)
	}
	found := make(map[digest.Digest]TagNames)
	targets := make(map[string]digest.Digest)
	err := s.records.EachList(ctx, lists, func(i int, backrefs *store.List) error {
		all := tagsInBackrefs(backrefs)
		candidates := slices.Clone(all[:min(len(all), limit)])
		found[manifests[i]] = TagNames{Names: candidates, More: len(all) > limit}
		for _, name := range candidates {
			targets[name] = ""
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	err = s.EachTag(ctx, repository, slices.Sorted(maps.Keys(targets)), func(t *db.Tag) { targets[t.Name] = t.Digest })
	if err != nil {
		return nil, err
	}
	for d, tags := range found {
		tags.Names = slices.DeleteFunc(tags.Names, func(name string) bool { return targets[name] != d })
		found[d] = tags
	}
	return found, nil
}

// tagsInBackrefs returns the tags in a list of back-references, in the order of TagNames.Names.
func tagsInBackrefs(backrefs *store.List) []string {
	var versions, others []string
	for e := range backrefs.All() {
		_, tag, err := db.ParseBackref(e.Name)
		if err != nil || tag == "" {
			continue
		}
		if IsVersion(tag) {
			versions = append(versions, tag)
		} else {
			others = append(others, tag)
		}
	}
	slices.SortFunc(versions, func(a, b string) int { return CompareVersions(b, a) })
	return append(versions, others...)
}

// EachTag reads tags in batches, and calls f in order with those that exist.
func (s *Store) EachTag(ctx context.Context, repository string, names []string, f func(*db.Tag)) error {
	key := func(name string) string { return db.TagKey(repository, name) }
	return s.eachRecord(ctx, names, key, func(name string, rec *format.Record) error {
		t, err := db.ParseTag(repository, name, rec)
		if err == nil && t.Digest != "" {
			f(t)
		}
		return err
	})
}
