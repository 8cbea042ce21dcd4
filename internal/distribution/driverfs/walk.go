package driverfs

import (
	"context"
	"errors"
	iofs "io/fs"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Walk calls f for each file and directory below dir, recursively. It skips unfinished files. A
// directory comes before its content, and names are in byte order. If startAfter is not "", the
// walk starts after that path. f can return fs.SkipDir to skip a directory.
func (fs *FS) Walk(ctx context.Context, dir, startAfter string, f func(p string, e Entry) error) error {
	entries, err := fs.List(ctx, dir)
	if err != nil {
		return err
	}
	return fs.walk(ctx, dir, entries, startAfter, f)
}

func (fs *FS) walk(ctx context.Context, dir string, entries []Entry, after string, f func(p string, e Entry) error) error {
	for _, e := range entries {
		p := join(dir, e.Name)
		inside := strings.HasPrefix(after, p+"/") // p is an ancestor of the path in the variable "after"
		if e.Kind == format.KindOpen || !inside && after != "" && ComparePaths(p, after) < 0 {
			continue
		}
		if !inside && p != after {
			err := f(p, e)
			if errors.Is(err, iofs.SkipDir) {
				continue
			}
			if err != nil {
				return err
			}
		}
		if e.Kind != format.KindDir {
			continue
		}
		below, err := fs.List(ctx, p)
		if errors.Is(err, ErrNotExist) {
			continue // the subdirectory was deleted after its parent was listed
		}
		if err != nil {
			return err
		}
		if err := fs.walk(ctx, p, below, after, f); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// ComparePaths compares two paths component by component, which is the order in which Walk visits
// them.
func ComparePaths(a, b string) int {
	return strings.Compare(strings.ReplaceAll(a, "/", "\x00"), strings.ReplaceAll(b, "/", "\x00"))
}
