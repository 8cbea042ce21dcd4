package upgrade

import (
	"context"
	"maps"
	"path"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// tree reads and removes the files and directories of package driverfs, with a limit on concurrent
// requests. Unlike driverfs.FS.Delete, it leaves no tombstones.
type tree struct {
	store *store.Records
	files *driverfs.FS
	slots chan struct{} // semaphore for requests
}

func newTree(s *store.Records) *tree {
	return &tree{store: s, files: driverfs.New(s), slots: make(chan struct{}, 128)}
}

// do runs a request. It first waits if too many requests are already running.
func (t *tree) do(ctx context.Context, request func() error) error {
	select {
	case t.slots <- struct{}{}:
		defer func() { <-t.slots }()
		return request()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// directory reads the journal of a directory. A missing directory is empty.
func (t *tree) directory(ctx context.Context, dir string) (state format.LogState, err error) {
	err = t.do(ctx, func() (err error) {
		state, err = t.files.ReadJournal(ctx, dir)
		return err
	})
	return state, err
}

// list returns the names in a directory, in order.
func (t *tree) list(ctx context.Context, dir string) (names []string, err error) {
	state, err := t.directory(ctx, dir)
	for name, e := range state.Names {
		if state.Visible(e) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

// checkListings fails with driverfs.ErrIncomplete if damage may hide a name in a directory tree,
// including its deleted directories, which the removal reads too.
func (t *tree) checkListings(ctx context.Context, dir string) error {
	state, err := t.directory(ctx, dir)
	if err != nil {
		return err
	}
	return each(ctx, slices.Collect(maps.Keys(state.Names)), func(ctx context.Context, name string) error {
		if e := state.Names[name]; e.Kind == format.KindDir || e.Unlinked {
			return t.checkListings(ctx, path.Join(dir, name))
		}
		return nil
	})
}

// file reads the record of a file. It returns nil if the file does not exist.
func (t *tree) file(ctx context.Context, p string) (rec *format.Record, err error) {
	err = t.do(ctx, func() (err error) {
		rec, err = t.store.Read(ctx, p)
		return err
	})
	if !rec.Exists() {
		rec = nil
	}
	return rec, err
}

// remove removes a directory tree, including the tombstones of files that were deleted in it.
// Before it removes a file that has chunks, it calls beforeRemove.
func (t *tree) remove(ctx context.Context, dir string, beforeRemove func(context.Context, *format.Record) error) error {
	state, err := t.directory(ctx, dir)
	if err != nil {
		return err
	}
	err = each(ctx, slices.Collect(maps.Keys(state.Names)), func(ctx context.Context, name string) error {
		p, e := path.Join(dir, name), state.Names[name]
		// An UNLINK entry does not record whether the deleted name was a file or a directory, so
		// remove such a name as both.
		if e.Kind == format.KindDir || e.Unlinked {
			if err := t.remove(ctx, p, beforeRemove); err != nil {
				return err
			}
			if !e.Unlinked {
				return nil
			}
		}
		return t.removeFile(ctx, p, beforeRemove)
	})
	if err != nil {
		return err
	}
	if len(state.Names) == 0 && state.Newest() == 0 {
		return nil
	}
	return t.removeKey(ctx, format.DirKey(dir))
}

func (t *tree) removeFile(ctx context.Context, p string, file func(context.Context, *format.Record) error) error {
	rec, err := t.file(ctx, p)
	if err == nil && rec != nil && !rec.Content.Empty() {
		err = file(ctx, rec)
	}
	if err != nil {
		return err
	}
	return t.removeKey(ctx, format.RecordKey(p))
}

func (t *tree) removeKey(ctx context.Context, key string) error {
	return t.do(ctx, func() error { return t.store.Groups().RemoveEverywhere(ctx, key) })
}

// each calls f concurrently for every element of a slice, and returns the first error.
func each[T any](ctx context.Context, all []T, f func(ctx context.Context, one T) error) error {
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(32)
	for _, one := range all {
		if gctx.Err() != nil {
			break
		}
		g.Go(func() error { return f(gctx, one) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}
