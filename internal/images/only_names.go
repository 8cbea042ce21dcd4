package images

import (
	"context"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// OnlyNames is a set of digest tags that keep their image, while neither another tag nor a tagged
// index does. Pages and copies treat them like ordinary tags.
type OnlyNames map[string]bool

// Shows reports whether a tag is ordinary, or in the set.
func (o OnlyNames) Shows(tag string) bool { return AttachedTo(tag) == "" || o[tag] }

func (o OnlyNames) countShown(tags *store.List) (n int) {
	for e := range tags.All() {
		if o.Shows(e.Name) {
			n++
		}
	}
	return n
}

// OnlyNames selects the only names among tags. It reads nothing unless one has the form sha256-HEX.
func (s *Store) OnlyNames(ctx context.Context, repository string, tags []string) (OnlyNames, error) {
	var candidates []string
	for _, name := range tags {
		if d := AttachedTo(name); d != "" && name == DigestTag(d) {
			candidates = append(candidates, name)
		}
	}
	if len(candidates) == 0 {
		return nil, nil
	}
	ctx = store.IgnoreGaps(ctx) // At worst, an image appears under a second name.
	var named []digest.Digest
	err := s.EachTag(ctx, repository, candidates, func(t *db.Tag) {
		if t.Name == DigestTag(t.Digest) {
			named = append(named, t.Digest)
		}
	})
	if err != nil {
		return nil, err
	}
	family, err := s.readAncestry(ctx, repository, named)
	if err != nil {
		return nil, err
	}
	only := make(OnlyNames)
	for _, d := range named {
		if len(family[d].tags) > 1 {
			continue
		}
		indexes := family.indexesAbove(d)
		if slices.ContainsFunc(slices.Collect(maps.Keys(indexes)), family.isTagged) {
			continue
		}
		keeps, err := s.outlivesIndexes(ctx, repository, d, indexes)
		if err != nil {
			return nil, err
		}
		if keeps {
			only[DigestTag(d)] = true
		}
	}
	return only, nil
}

// onlyNamesIn is like OnlyNames for a repository's tag list.
func (s *Store) onlyNamesIn(ctx context.Context, repository string, tags *store.List) (OnlyNames, error) {
	names, _ := tags.Names("", tags.Len())
	return s.OnlyNames(ctx, repository, names)
}

// outlivesIndexes reports whether a digest tag keeps its manifest without the given indexes.
func (s *Store) outlivesIndexes(ctx context.Context, repository string, d digest.Digest, indexes map[digest.Digest]bool) (bool, error) {
	if len(indexes) == 0 {
		return true, nil
	}
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return false, err
	}
	if !db.Visible(rec) {
		return false, nil
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return false, err
	}
	ignored := maps.Clone(indexes)
	ignored[m.Subject] = true
	h, err := s.Holds(ctx, HoldQuery{Repository: repository, Digest: d, Record: rec, IgnoredManifests: ignored})
	return !h.Orphaned, err
}

// ancestry describes some manifests, and all indexes that have listed them directly or indirectly.
type ancestry map[digest.Digest]*ancestor

type ancestor struct {
	tags    []string        // the tags that point to it now
	indexes []digest.Digest // includes deleted ones, which have no tags
}

// readAncestry reads one level of indexes at a time, because "cosign copy" can leave thousands of
// digest tags in a repository.
func (s *Store) readAncestry(ctx context.Context, repository string, level []digest.Digest) (ancestry, error) {
	family := make(ancestry)
	for _, d := range level {
		family[d] = new(ancestor)
	}
	everSet := make(map[string]bool)
	for len(level) > 0 {
		lists := make([]string, len(level))
		for i, d := range level {
			lists[i] = db.BackrefList(repository, d)
		}
		var next []digest.Digest
		err := s.records.EachList(ctx, lists, func(i int, backrefs *store.List) error {
			for user := range (db.Object{Repository: repository, Digest: level[i]}).UsersIn(backrefs) {
				if user.Kind == db.TagUser {
					everSet[user.Name] = true
				}
				if user.Kind != db.ManifestUser {
					continue
				}
				index := digest.Digest(user.Name)
				family[level[i]].indexes = append(family[level[i]].indexes, index)
				if family[index] == nil {
					family[index] = new(ancestor)
					next = append(next, index)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		level = next
	}
	return family, s.EachTag(ctx, repository, slices.Sorted(maps.Keys(everSet)), func(t *db.Tag) {
		if m := family[t.Digest]; m != nil {
			m.tags = append(m.tags, t.Name)
		}
	})
}

func (a ancestry) isTagged(d digest.Digest) bool { return len(a[d].tags) > 0 }

func (a ancestry) indexesAbove(d digest.Digest) map[digest.Digest]bool {
	found := make(map[digest.Digest]bool)
	for queue := slices.Clone(a[d].indexes); len(queue) > 0; queue = queue[1:] {
		if index := queue[0]; !found[index] {
			found[index] = true
			queue = append(queue, a[index].indexes...)
		}
	}
	return found
}
