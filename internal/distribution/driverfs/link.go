package driverfs

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// level is the LINK entry for one name of a path, and the directory that must list it.
type level struct {
	directory
	entry format.LogEntry
}

// chain is the linking of a path. Its levels lead from the last name up to the first directory that
// is known to be linked.
type chain struct {
	fs     *FS
	ts     format.Timestamp
	levels []level
}

// link adds the name of p to its directory's journal, and does the same for each ancestor that may
// be unlisted.
func (fs *FS) link(ctx context.Context, p string, kind format.Kind, size int64, ts format.Timestamp) error {
	c, err := fs.appendLinks(ctx, p, kind, size, ts)
	if err != nil {
		return err
	}
	if err := c.verify(ctx); err != nil {
		return err
	}
	return together(c.upWrites(ctx)...)
}

// linkDir adds a directory to its parent's journal.
func (fs *FS) linkDir(ctx context.Context, p string) error {
	return fs.store.Retry(ctx, "link", p, func(ts format.Timestamp) error { return fs.linkDirAt(ctx, p, ts) })
}

func (fs *FS) linkDirAt(ctx context.Context, p string, ts format.Timestamp) error {
	if err := fs.link(ctx, p, format.KindDir, 0, ts); err != nil {
		return err
	}
	return fs.appendLog(ctx, p, ts, format.UpEntry(p, ts))
}

// appendLinks appends the LINK entries of p and its ancestors. The caller must write the file's
// record only after chain.verify has succeeded, so that no record is ever unlisted.
func (fs *FS) appendLinks(ctx context.Context, p string, kind format.Kind, size int64, ts format.Timestamp) (*chain, error) {
	leaf := format.LogEntry{Type: format.EntryLink, Timestamp: ts, Kind: kind, Size: uint64(size)}
	unread := slices.DeleteFunc(worthReading(distpath.Parse(p), fs.levelsOf(p, leaf)), level.WasRead)
	if err := onEach(unread, func(l level) error { return l.Refresh(ctx) }); err != nil {
		return nil, err
	}
	c := &chain{fs: fs, ts: ts, levels: fs.levelsOf(p, leaf)}
	for _, l := range slices.Backward(c.levels) {
		if err := l.checkName(ctx); err != nil {
			return nil, err
		}
	}
	top := c.levels[len(c.levels)-1]
	return c, onEach(c.levels, func(l level) error {
		if l.path == top.path {
			return fs.appendLog(ctx, l.path, ts, l.entry)
		}
		// Only an UP entry tells a scan whose journal it has found. The FENCE keeps this one from
		// claiming that the directory is linked, and is too old to affect a writer.
		const epoch = 1
		return fs.appendLog(ctx, l.path, ts, format.LogEntry{Type: format.EntryFence, Timestamp: epoch}, format.UpEntry(l.path, epoch), l.entry)
	})
}

// worthReading returns the levels whose journals should be known before the appends. They show
// whether a name has another kind, and whether a directory is already linked. Distribution never
// changes the kind of a name, so its directories are not read if they are probably new.
func worthReading(at distpath.Path, levels []level) []level {
	if at == (distpath.Path{}) {
		return levels
	}
	for i, l := range slices.Backward(levels) {
		if _, isListed, _ := l.lookup(l.entry.Name); l.WasRead() && !isListed {
			return levels[i:]
		}
	}
	if at.File {
		return levels[1:]
	}
	return levels
}

// levelsOf returns the levels of p according to the cached journals. leaf is the entry of p,
// without its name.
func (fs *FS) levelsOf(p string, leaf format.LogEntry) (levels []level) {
	for entry := leaf; ; p = path.Dir(p) {
		entry.Name = path.Base(p)
		l := level{fs.dir(path.Dir(p)), entry}
		levels = append(levels, l)
		if l.isLinked() {
			return levels
		}
		entry.Kind, entry.Size = format.KindDir, 0
	}
}

// checkName refuses an invalid name, a file where a directory exists, and a directory where a file
// exists. It precedes the append, because a file's entry would briefly hide a directory's content.
func (l level) checkName(ctx context.Context) error {
	if err := format.CheckName(l.entry.Name); err != nil {
		return err
	}
	if !l.hasOtherKind() {
		return nil
	}
	if err := l.Refresh(ctx); err != nil {
		return err
	}
	if l.hasOtherKind() {
		return l.wrongKind()
	}
	return nil
}

func (l level) hasOtherKind() bool {
	e, visible, _ := l.lookup(l.entry.Name)
	return visible && l.conflictsWith(e.Kind)
}

func (l level) conflictsWith(kind format.Kind) bool {
	return (kind == format.KindDir) != (l.entry.Kind == format.KindDir)
}

func (l level) wrongKind() error {
	if l.entry.Kind == format.KindDir {
		return pathError("create", join(l.path, l.entry.Name), ErrNotDir)
	}
	return pathError("create", join(l.path, l.entry.Name), ErrIsDir)
}

// verify reads each journal after its append, to detect concurrent changes. A deletion likewise
// appends its FENCE entry and then reads the journal. Every append and read involves a majority, so
// at least one of the two sees the other's entry.
func (c *chain) verify(ctx context.Context) error {
	if err := onEach(c.levels, func(l level) error { return l.Refresh(ctx) }); err != nil {
		return err
	}
	var stale error
	for _, l := range c.levels {
		err := c.verifyLevel(ctx, l)
		if errors.Is(err, kv.ErrStale) {
			stale = err // Another level may still have a replaced entry to restore.
		} else if err != nil {
			return err
		}
	}
	if stale != nil {
		return stale
	}
	top := c.levels[len(c.levels)-1]
	if top.isLinked() {
		return nil
	}
	// A concurrent deletion has appended a FENCE entry, and may remove the directory from its
	// parent.
	return c.fs.linkDirAt(ctx, top.path, c.ts)
}

// verifyLevel checks an entry that has been appended and read back.
func (c *chain) verifyLevel(ctx context.Context, l level) error {
	fence, _, _ := l.marks()
	if err := c.fs.precede(fence, c.ts, l.path); err != nil {
		return err
	}
	now, visible, _ := l.lookup(l.entry.Name)
	isSameDir := visible && l.entry.Kind == format.KindDir && now.Kind == format.KindDir
	if now.Timestamp > c.ts && !isSameDir {
		// Another writer has added a newer entry for the name, but might never write its record.
		// The listing would then describe that writer's file while the record holds ours. Make the
		// caller retry with a newer timestamp.
		return c.fs.precede(now.Timestamp, c.ts, join(l.path, l.entry.Name))
	}
	if now.Timestamp != c.ts || now.PrevKind == 0 || !l.conflictsWith(now.PrevKind) {
		return nil
	}
	// The new entry has replaced a directory with a file, or a file with a directory. Restore the
	// previous entry, and fail.
	back := format.LogEntry{Type: format.EntryLink, Timestamp: c.fs.clock.Next(), Kind: now.PrevKind, Size: now.PrevSize, Name: l.entry.Name}
	if err := c.fs.appendLog(ctx, l.path, back.Timestamp, back); err != nil {
		return err
	}
	return l.wrongKind()
}

// upWrites returns the appends of the UP entries that a verified chain allows. A directory gets one
// only when it is used again, because Distribution writes to most directories once.
func (c *chain) upWrites(ctx context.Context) (writes []func() error) {
	for _, l := range c.levels {
		if !l.isLinked() && l.wasUsedBefore() {
			writes = append(writes, func() error { return c.fs.appendLog(ctx, l.path, c.ts, format.UpEntry(l.path, c.ts)) })
		}
	}
	return writes
}

func (l level) wasUsedBefore() (used bool) {
	store.View(l.Journal, func(s *format.LogState) { used = len(s.Names) > 1 || s.Names[l.entry.Name].PrevKind != 0 })
	return used
}

func onEach(levels []level, f func(level) error) error {
	calls := make([]func() error, len(levels))
	for i, l := range levels {
		calls[i] = func() error { return f(l) }
	}
	return together(calls...)
}

// together runs the calls concurrently, waits for all of them, and returns the first error in the
// order of the calls. Unlike the earliest error, that one does not depend on the scheduler.
func together(calls ...func() error) error {
	if len(calls) == 1 {
		return calls[0]()
	}
	errs := make([]error, len(calls))
	var wg sync.WaitGroup
	for i, call := range calls {
		wg.Go(func() { errs[i] = call() })
	}
	wg.Wait()
	return cmp.Or(errs...)
}
