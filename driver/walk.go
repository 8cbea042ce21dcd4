package driver

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// maxAhead is the maximum number of directory listings that a walk prefetches.
const maxAhead = 8

// Walk visits all files and directories below from: parents before their children, siblings in the
// order of compareNames. It lists each directory once, and needs no Stat of the entries.
//
// With StartAfterHint it visits only the paths after the hint, in the same order, and does not read
// the directories before it. If the driver ignored the hint, paging through Distribution's catalog
// would never end.
func (d *fileDriver) Walk(ctx context.Context, from string, f storagedriver.WalkFn, options ...func(*storagedriver.WalkOptions)) error {
	var opt storagedriver.WalkOptions
	for _, o := range options {
		o(&opt)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := &walk{driver: d, ctx: ctx, f: f}
	if opt.StartAfterHint != "" {
		w.hint = components(opt.StartAfterHint)
		if path.Base(opt.StartAfterHint) == distpath.Manifests {
			// The catalog resumes after a repository. Skip that repository's manifests directory,
			// which cannot contain a nested repository, by appending \xff, which sorts after every
			// name.
			w.hint = append(w.hint, "\xff")
		}
	}
	entries, err := d.list(ctx, from)
	if errors.Is(err, driverfs.ErrNotExist) && emptyIfMissing(from) {
		return nil
	}
	if err != nil {
		return distributionError(from, err)
	}
	_, err = w.dir(from, entries)
	return err
}

// emptyIfMissing reports whether a walk treats a missing directory as empty. An empty registry, or
// a repository that has only indexes, lacks some directories, and garbage collection must not fail
// on them. Other missing directories are errors: for example, a request for the tags of a missing
// repository must return 404.
func emptyIfMissing(from string) bool {
	return path.Base(from) == distpath.Layers || from == distpath.Repositories || from == distpath.Blobs
}

type walk struct {
	driver *fileDriver
	ctx    context.Context
	f      storagedriver.WalkFn
	hint   []string
}

func components(p string) []string {
	return strings.Split(strings.Trim(p, "/"), "/")
}

// compareNames orders the entries of a directory bytewise. In a repository's directory, however,
// the repository's own entries, which start with "_", come before nested repositories. Otherwise
// Distribution's catalog would end a page one entry late, and panic when the manifests of a
// repository directly follow those of a nested repository.
func compareNames(repository bool, a, b string) int {
	if repository {
		own := strings.HasPrefix(a, "_")
		if own != strings.HasPrefix(b, "_") {
			if own {
				return -1
			}
			return 1
		}
	}
	return strings.Compare(a, b)
}

// isRepository reports whether a directory can be a repository.
func isRepository(parentIsRepository bool, name string) bool {
	return (parentIsRepository || name == path.Base(distpath.Repositories)) && !strings.HasPrefix(name, "_")
}

// hinted reports whether the walk visits a path, and whether it descends into the path. Both
// results are false for paths before StartAfterHint, and true for paths after it. The walk descends
// into the parent directories of the hint without visiting them.
func (w *walk) hinted(p string) (visit, descend bool) {
	if w.hint == nil {
		return true, true
	}
	c := components(p)
	repository := false
	for i := range min(len(c), len(w.hint)) {
		if order := compareNames(repository, c[i], w.hint[i]); order != 0 {
			return order > 0, order > 0
		}
		repository = isRepository(repository, c[i])
	}
	// The path is a parent of the hint, the hint itself, or below it.
	return len(c) > len(w.hint), true
}

// dir visits the entries of a directory. It returns false if the walk is complete.
func (w *walk) dir(p string, entries []driverfs.Entry) (more bool, err error) {
	repository := false
	for _, name := range components(p) {
		repository = isRepository(repository, name)
	}
	slices.SortFunc(entries, func(a, b driverfs.Entry) int { return compareNames(repository, a.Name, b.Name) })
	ahead := listAhead{walk: w, dir: p, entries: entries}
	for i, e := range entries {
		child := path.Join(p, e.Name)
		visit, descend := w.hinted(child)
		isDir := e.Kind == format.KindDir
		if visit {
			err := w.visit(fileInfo{path: child, dir: isDir, size: e.Size, mtime: e.Mtime.Time()})
			switch {
			case errors.Is(err, storagedriver.ErrSkipDir):
				ahead.skip(i)
				continue
			case errors.Is(err, storagedriver.ErrFilledBuffer):
				return false, nil
			case err != nil:
				return false, err
			}
		}
		if !isDir || !descend {
			continue
		}
		below, err := ahead.take(i)
		if errors.Is(err, driverfs.ErrNotExist) {
			continue // deleted concurrently
		}
		if err != nil {
			return false, distributionError(child, err)
		}
		more, err := w.dir(child, below)
		if err != nil {
			return false, err
		}
		if !more {
			return false, nil
		}
	}
	return true, w.ctx.Err()
}

// visit calls the callback, but never returns a PathNotFoundError. Distribution's garbage
// collection would take that error for an empty directory, and sweep what the walk has not reached.
func (w *walk) visit(file fileInfo) error {
	err := w.f(file)
	missing, isMissing := errors.AsType[storagedriver.PathNotFoundError](err)
	if !isMissing {
		return err
	}
	if missing.Path == file.path && !file.dir {
		// An interrupted write or deletion leaves a name without a file.
		_, err := w.driver.open(w.ctx, file.path)
		if isNotFound(err) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return fmt.Errorf("cannot visit %s: %s", file.path, err.Error())
}

// listAhead prefetches the listings of subdirectories before the walk reaches them. The prefetch
// depth grows as long as the walk enters every subdirectory, and drops to zero when the walk skips
// a subdirectory.
type listAhead struct {
	*walk
	dir     string
	entries []driverfs.Entry
	depth   int
	started int // entries before this one have been listed or skipped
	pending map[int]chan listing
}

type listing struct {
	entries []driverfs.Entry
	err     error
}

// skip records that the walk does not enter entry i. It stops the prefetching of listings, because
// the walk may skip the next entries too.
func (a *listAhead) skip(i int) {
	delete(a.pending, i)
	a.depth = 0
}

func (a *listAhead) take(i int) ([]driverfs.Entry, error) {
	a.started = max(a.started, i+1)
	ch, ok := a.pending[i]
	delete(a.pending, i)
	a.depth = min(2*a.depth+1, maxAhead)
	for a.started < len(a.entries) && len(a.pending) < a.depth {
		e := a.entries[a.started]
		child := path.Join(a.dir, e.Name)
		if _, descend := a.hinted(child); e.Kind == format.KindDir && descend {
			next := make(chan listing, 1)
			if a.pending == nil {
				a.pending = make(map[int]chan listing)
			}
			a.pending[a.started] = next
			go func() {
				entries, err := a.driver.list(a.ctx, child)
				next <- listing{entries, err}
			}()
		}
		a.started++
	}
	if !ok {
		return a.driver.list(a.ctx, path.Join(a.dir, a.entries[i].Name))
	}
	select {
	case l := <-ch:
		return l.entries, l.err
	case <-a.ctx.Done():
		return nil, context.Cause(a.ctx)
	}
}
