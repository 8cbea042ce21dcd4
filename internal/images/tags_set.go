package images

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// TagsSetAfter returns the tags of a repository that were set, pushed again, or restored after a
// time of the storage's clock, each with the time of that change.
//
// It includes deleted tags, but can miss one whose last push was conditional or changed nothing,
// because the deletion replaces the list entry that has the time of such a push.
func (s *Store) TagsSetAfter(ctx context.Context, repository string, after time.Time) (map[string]time.Time, error) {
	list, err := s.records.List(ctx, db.TagsList(repository))
	if err != nil {
		return nil, err
	}
	var names []string
	for e := range list.WithTombstones() {
		if db.Announced(&e).Time().After(after) {
			names = append(names, e.Name)
		}
	}
	set := make(map[string]time.Time)
	key := func(name string) string { return db.TagKey(repository, name) }
	err = s.eachRecord(ctx, names, key, func(name string, rec *format.Record) error {
		t, err := db.ParseTag(repository, name, rec)
		if err != nil {
			return err
		}
		switch e, _ := list.Get(name); {
		case t.Digest == "":
			if i := slices.IndexFunc(t.History, func(c db.TagChange) bool { return c.Digest != "" }); i >= 0 {
				set[name] = t.History[i].Set
			}
		case db.Pending(&e, rec): // The entry may belong to a push that has failed.
			set[name] = t.Set
		default:
			set[name] = db.Announced(&e).Time()
		}
		return nil
	})
	maps.DeleteFunc(set, func(_ string, at time.Time) bool { return !at.After(after) })
	return set, err
}
