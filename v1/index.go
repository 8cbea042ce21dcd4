package v1

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
)

// allFiles is the name of the secondary index that contains every record. Each record is also in
// the index of its directory.
const allFiles = "docker"

// tag adds a path to two secondary indexes: the index of its directory, and allFiles. Elliptics
// calls the name of an index a tag (elliptics.Index.Tag); this has nothing to do with image tags.
func (s *Store) tag(ctx context.Context, path string) error {
	data := []byte(path)
	_, err := s.write.UpdateIndexes(ctx, s.write.Key(path), []elliptics.Index{
		{Tag: s.write.Key(allFiles), Data: data}, {Tag: s.write.Key(parent(path)), Data: data},
	})
	return err
}

// untag removes a path from the secondary index of its directory, and from allFiles. Unreachable
// groups keep their entries, which is harmless because List skips entries without a record.
func (s *Store) untag(ctx context.Context, path string) error {
	_, err := s.write.RemoveIndexes(ctx, s.write.Key(path), []elliptics.Key{s.write.Key(allFiles), s.write.Key(parent(path))})
	return err
}

// tagged returns the paths in the index of a directory. Any one group may have missed some entries,
// so tagged queries all groups, merges their replies, and fails unless a majority has replied.
func (s *Store) tagged(ctx context.Context, dir string) ([]string, error) {
	groups := s.read.Groups()
	lists, errs := make([][]string, len(groups)), make([]error, len(groups))
	var all errgroup.Group
	for i, g := range groups {
		all.Go(func() error {
			lists[i], errs[i] = s.taggedIn(ctx, g, dir)
			return nil
		})
	}
	_ = all.Wait() // the errors are in errs
	answered := 0
	for _, err := range errs {
		if err == nil {
			answered++
		}
	}
	if need := elliptics.Quorum.Need(len(groups)); answered < need {
		return nil, fmt.Errorf("%d of %d groups answered, %d needed: %w", answered, len(groups), need, errors.Join(errs...))
	}
	return children(dir, slices.Concat(lists...)), nil
}

func (s *Store) taggedIn(ctx context.Context, group uint32, dir string) ([]string, error) {
	found, err := s.read.WithGroups(group).FindAllIndexes(ctx, []elliptics.Key{s.read.Key(allFiles), s.read.Key(dir)})
	if err != nil {
		return nil, err
	}
	list := make([]string, 0, len(found))
	for _, o := range found {
		for _, ix := range o.Indexes { // both index entries of a file hold its path, so the first is enough
			list = append(list, string(ix.Data))
			break
		}
	}
	return list, nil
}

// children filters the paths from the index of dir. It returns those that are valid and directly
// below dir, sorted and without duplicates. An index can hold other paths for two reasons. The old
// driver listed the root as an entry of itself. An index can also be damaged, and must not then
// make Remove delete files outside dir.
func children(dir string, data []string) []string {
	list := slices.DeleteFunc(data, func(p string) bool { return checkPath(p) != nil || parent(p) != dir })
	slices.Sort(list)
	return slices.Compact(list)
}
