package v1

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
)

// maxParallel bounds the parallel requests of one List or Remove.
const maxParallel = 16

// List returns the sorted full paths of the files and subdirectories in dir. The root directory is
// "". A directory still exists after its last entry was removed. List skips a path that is in the
// directory's secondary index but has no record.
func (s *Store) List(ctx context.Context, dir string) ([]string, error) {
	list, err := s.list(ctx, dir)
	return list, inPath("list", dir, err)
}

func (s *Store) list(ctx context.Context, dir string) ([]string, error) {
	if dir != "" {
		info, err := s.stat(ctx, dir)
		if err != nil {
			return nil, err
		}
		if !info.Dir {
			return nil, ErrNotDir
		}
	}
	found, err := s.tagged(ctx, dir)
	if err != nil {
		return nil, err
	}
	gone := make([]bool, len(found))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxParallel)
	for i, path := range found {
		g.Go(func() error {
			exists, err := s.Exists(ctx, path)
			gone[i] = !exists
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	list := found[:0]
	for i, path := range found {
		if !gone[i] {
			list = append(list, path)
		}
	}
	return list, nil
}

// Remove removes a file, or a directory and everything below it. It fails if any group is
// unreachable, because the record would reappear when that group returns.
func (s *Store) Remove(ctx context.Context, path string) error {
	return inPath("remove", path, s.remove(ctx, path, maxParallel))
}

// remove removes a path recursively. "concurrency" limits how many of the directory's own entries
// are removed in parallel. Within each subdirectory, entries are removed one at a time.
func (s *Store) remove(ctx context.Context, path string, concurrency int) error {
	info, err := s.stat(ctx, path)
	if err == nil && !info.Dir {
		return s.removeFile(ctx, path)
	}
	if err != nil && !errors.Is(err, ErrNotExist) {
		return err
	}
	// A directory whose own record was removed may still have entries.
	below, err := s.tagged(ctx, path)
	if err != nil {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(concurrency)
	for _, child := range below {
		g.Go(func() error {
			if err := s.remove(gctx, child, 1); !errors.Is(err, ErrNotExist) {
				return inPath("remove", child, err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if err = s.removeFile(ctx, path); errors.Is(err, ErrNotExist) && len(below) > 0 {
		return nil
	}
	return err
}

// removeFile removes a record from all groups, and then its secondary index entries. That order is
// safe because List skips index entries without a record.
func (s *Store) removeFile(ctx context.Context, path string) error {
	results, err := s.write.WithChecker(elliptics.All).Remove(ctx, s.write.Key(path))
	removed := 0
	for _, r := range results {
		switch {
		case r.Err == nil:
			removed++
		case !errors.Is(r.Err, elliptics.ErrNotFound):
			return fmt.Errorf("group %d may still have the file; remove it again when the group is reachable: %w", r.Group, r.Err)
		}
	}
	if len(results) == 0 && err != nil {
		return err
	}
	if err := s.untag(ctx, path); err != nil {
		return err
	}
	if removed == 0 {
		return ErrNotExist
	}
	return nil
}
