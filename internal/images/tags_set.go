package images

import (
	"context"
	"maps"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// TagsSetAfter returns the existing tags of a repository that were set, pushed again, or restored
// after a time of the storage's clock, each with the time of that change.
func (s *Store) TagsSetAfter(ctx context.Context, repository string, after time.Time) (map[string]time.Time, error) {
	list, err := s.records.List(ctx, db.TagsList(repository))
	if err != nil {
		return nil, err
	}
	var names []string
	for e := range list.All() {
		if db.Announced(&e).Time().After(after) {
			names = append(names, e.Name)
		}
	}
	set := make(map[string]time.Time)
	err = s.EachTag(ctx, repository, names, func(t *db.Tag) {
		e, _ := list.Get(t.Name)
		if db.Pending(&e, t.Record) { // The entry may belong to a push that has failed.
			set[t.Name] = t.Set
		} else {
			set[t.Name] = db.Announced(&e).Time()
		}
	})
	maps.DeleteFunc(set, func(_ string, at time.Time) bool { return !at.After(after) })
	return set, err
}
